// A picture of sizes: rectangles whose areas are proportional to them.

import { h } from "./dom.js";
import { size } from "./format.js";

/**
 * @typedef {{name: string, bytes: number, href?: string}} Part
 * @typedef {{x: number, y: number, width: number, height: number}} Box
 */

const COLOURS = 8;
/** The shape for which the rectangles are chosen. Another one stretches them. */
const WHOLE = { x: 0, y: 0, width: 2, height: 1 };

/** @param {Part[]} parts */
const sum = (parts) => parts.reduce((bytes, part) => bytes + part.bytes, 0);

/**
 * Divides the parts into two halves of similar size, and the box along its longer side.
 * @param {Part[]} parts The largest first. @param {Box} box @returns {Box[]}
 */
function layOut(parts, box) {
  if (parts.length <= 1) return parts.map(() => box);
  const total = sum(parts);
  let split = 1;
  while (sum(parts.slice(0, split + 1)) <= total / 2) split++;
  const fraction = sum(parts.slice(0, split)) / total;
  const [start, length] = /** @type {(keyof Box)[]} */ (box.width >= box.height ? ["x", "width"] : ["y", "height"]);
  const first = { ...box, [length]: box[length] * fraction };
  const second = { ...box, [start]: box[start] + first[length], [length]: box[length] - first[length] };
  return [...layOut(parts.slice(0, split), first), ...layOut(parts.slice(split), second)];
}

/** @param {Part[]} all */
export function treemap(all) {
  const parts = all.filter((part) => part.bytes > 0).sort((a, b) => b.bytes - a.bytes);
  const percent = (/** @type {number} */ value, /** @type {number} */ whole) =>
    `${((100 * value) / whole).toFixed(2)}%`;
  const tiles = layOut(parts, WHOLE).map(({ x, y, width, height }, index) => {
    const { name, bytes, href } = parts[index];
    const style = `left: ${percent(x, WHOLE.width)}; top: ${percent(y, WHOLE.height)}; width: ${percent(width, WHOLE.width)}; height: ${percent(height, WHOLE.height)}`;
    const label = h("span", {}, h("b", {}, name), size(bytes));
    // The table below the picture has the same links for the keyboard.
    return h(
      `a.colour${index % COLOURS}`,
      { key: name, href, style, tabindex: -1, title: `${name}: ${size(bytes)}` },
      label,
    );
  });
  return parts.length > 0 && h("div.treemap", { "aria-hidden": "true" }, tiles);
}
