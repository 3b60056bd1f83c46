// The parts from which all views are built.

import { h } from "./dom.js";
import { size } from "./format.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {{key: string, cells: Child[], problems?: string[], actions?: Child}} Row
 * @typedef {"good" | "warning" | "critical" | "neutral"} Tone
 */
/** @template T @typedef {{rows: T[], total: number, page: number, pages: number}} Page */

const TYPING_PAUSE_MILLIS = 200;
const NEARLY_FULL = 0.9;

/** Text between backticks is a command. @param {string} text */
export const advice = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));

/**
 * @param {string} label
 * @param {(event: Event) => unknown} onclick
 * @param {"" | "primary" | "danger" | "link"} [style]
 */
export const button = (label, onclick, style = "") =>
  h(`button.${style}`, { type: "button", key: label, onclick }, label);

/** @param {string} view @param {Record<string, string | number>} [parameters] */
export function address(view, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).map(([name, value]) => [name, String(value)]));
  return `#/${view}${query.size > 0 ? `?${query}` : ""}`;
}

/** @param {string} href @param {Child} content */
export const link = (href, content) => h("a", { href }, content);

/** @param {string} text @param {Tone} [tone] */
export const badge = (text, tone = "neutral") => h(`span.badge.${tone}`, {}, text);

/** @param {string} text @param {Tone} [tone] */
export const notice = (text, tone = "warning") => h(`p.notice.${tone}`, {}, advice(text));

/** @param {string} title @param {Child} actions @param {...Child} content */
export function card(title, actions, ...content) {
  const heading = title && h("div.heading", {}, h("h2", {}, title), h("div.actions", {}, actions));
  return h("section.card", { key: title, "aria-label": title || null }, heading, content);
}

/** @param {[string, Child][]} pairs Those without a value are left out. */
export const facts = (pairs) =>
  h(
    "dl",
    {},
    pairs.filter(([, value]) => value).map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
  );

/** @param {[number, number]} space The bytes in use, and in all. */
export function meter([used, total]) {
  const share = total > 0 ? Math.min(used / total, 1) : 0;
  const bar = h(`span.${share >= NEARLY_FULL ? "critical" : ""}`, { style: `width: ${(100 * share).toFixed(1)}%` });
  return h("div.usage", {}, h("div.meter", {}, bar), h("small", {}, `${size(used)} of ${size(total)}`));
}

/** @param {string} id @param {string[]} columns @param {Row[]} rows @param {string} [empty] */
export function table(id, columns, rows, empty = "None") {
  if (rows.length === 0) return h("p.empty", { id }, empty);
  const hasActions = rows.some((row) => row.actions);
  const colspan = columns.length + Number(hasActions);
  const body = (/** @type {Row} */ { key, cells, problems = [], actions }) => {
    const data = cells.map((cell, index) => h("td", { "data-label": columns[index] }, cell));
    return h(
      "tbody",
      { key },
      h("tr", {}, data, hasActions && h("td", {}, h("div.actions", {}, actions))),
      problems.map((problem) => h("tr", {}, h("td.problem", { colspan }, advice(problem)))),
    );
  };
  const head = h(
    "thead",
    {},
    h(
      "tr",
      {},
      columns.map((column) => h("th", {}, column)),
      hasActions && h("th"),
    ),
  );
  return h("table", { id }, head, rows.map(body));
}

/**
 * A filter above a table, and the buttons for its pages below.
 * @param {import("./main.js").Context} context
 * @param {Page<unknown>} list
 * @param {Child} content
 */
export function paged({ query, refresh }, { total, page, pages }, content) {
  const filter = (/** @type {{target: HTMLInputElement}} */ { target }) => {
    Object.assign(query, { filter: target.value, page: 0 });
    refresh(TYPING_PAUSE_MILLIS);
  };
  const turn = (/** @type {string} */ label, /** @type {number} */ target) => {
    const onclick = () => {
      query.page = target;
      refresh();
    };
    return pages > 1 && h("button", { type: "button", disabled: target < 0 || target >= pages, onclick }, label);
  };
  const position = `${total.toLocaleString("en")} in all${pages > 1 ? `, page ${page + 1} of ${pages}` : ""}`;
  return [
    h("input.filter", {
      type: "search",
      maxlength: 500,
      "aria-label": "Filter",
      placeholder: "Filter",
      oninput: filter,
    }),
    content,
    h("div.pager", {}, h("span.quiet", { id: "count" }, position), turn("Previous", page - 1), turn("Next", page + 1)),
  ];
}

/**
 * A list that changes the view at once.
 * @param {string} label
 * @param {[string, string][]} options Value and text.
 * @param {string} chosen
 * @param {(value: string) => string} addressOf
 */
export function switcher(label, options, chosen, addressOf) {
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target }) => (location.hash = addressOf(target.value));
  const items = options.map(([value, text]) => h("option", { key: value, value, selected: value === chosen }, text));
  return h("label.field", {}, h("span", {}, label), h("select", { "aria-label": label, onchange }, items));
}

/**
 * The path to a folder, with a link to each level.
 * @param {string} root
 * @param {string} path
 * @param {(path: string) => string} addressOf
 */
export function breadcrumbs(root, path, addressOf) {
  const names = path ? path.split("/") : [];
  const levels = names.map((name, index) => [" / ", link(addressOf(names.slice(0, index + 1).join("/")), name)]);
  return h("p.breadcrumbs", {}, link(addressOf(""), root), levels);
}
