// What takes the space of each volume, of a share, and of a folder.

import { askVolume } from "../api.js";
import { h } from "../dom.js";
import { count, dateAndTime, size, timeOfSnapshot } from "../format.js";
import { treemap } from "../treemap.js";
import { address, breadcrumbs, card, link, notice, table } from "../widgets.js";

/**
 * @typedef {{failures: string[], is_complete: boolean}} Measurement
 * @typedef {Measurement & {volume: number, total_bytes: number, available_bytes: number, replaced_bytes: number,
 *   shares: {share: string, used_bytes: number | null, recycled_bytes: number | null}[],
 *   snapshots: {name: string, is_of_backup: boolean, frees_bytes: number | null}[]}} Usage
 * @typedef {Measurement & {folders: {name: string, bytes: number | null}[], omitted: number}} Folders
 */

/** How long files are visited for the sizes that no quota knows: at first, and when the user asks for more. */
const WALK_MILLIS = { quick: 1_500, thorough: 600_000 };
const LARGEST_SNAPSHOTS = 5;

/** @param {(number | null)[]} sizes */
const sum = (sizes) => sizes.reduce((/** @type {number} */ total, bytes) => total + (bytes ?? 0), 0);

/** @param {Measurement} measurement @param {URLSearchParams} parameters */
function gaps({ failures, is_complete }, parameters) {
  const longer = link(address("space", { ...Object.fromEntries(parameters), thorough: 1 }), "Measure all files");
  return [
    failures.map((failure) => notice(failure)),
    !is_complete && h("p.notice.neutral", {}, "Some sizes are unknown, because they take longer to measure. ", longer),
  ];
}

/** @param {Usage} usage */
function bar({ total_bytes, available_bytes, replaced_bytes, shares, snapshots }) {
  const recycled = sum(shares.map((share) => share.recycled_bytes));
  /** @type {[string, number][]} */
  const measured = [
    ["Snapshots", sum(snapshots.map((snapshot) => snapshot.frees_bytes))],
    ["Replaced by restores", replaced_bytes],
    ["Recycle bins", recycled],
    ["Shares", sum(shares.map((share) => share.used_bytes)) - recycled],
  ];
  // Shares can overlap, and files can share blocks, so the parts can add up to more than is in use.
  let left = total_bytes - available_bytes;
  const parts = measured.map(([name, bytes]) => {
    const part = Math.max(Math.min(bytes, left), 0);
    left -= part;
    return { name, bytes: part };
  });
  const all = [
    ...parts.reverse().map((part, index) => ({ ...part, colour: `colour${index}` })),
    { name: "Other", bytes: left, colour: "other" },
    { name: "Free", bytes: available_bytes, colour: "free" },
  ];
  const shown = all.filter(({ bytes }) => bytes > 0);
  return [
    h(
      "div.stack",
      { "aria-hidden": "true" },
      shown.map(({ bytes, colour }) => h(`span.${colour}`, { style: `flex-grow: ${(1000 * bytes) / total_bytes}` })),
    ),
    h(
      "ul.legend",
      {},
      shown.map(({ name, bytes, colour }) => h("li", {}, h(`i.${colour}`), `${name} `, h("b", {}, size(bytes)))),
    ),
  ];
}

/** @param {Usage} usage @param {URLSearchParams} parameters */
function volumeCard(usage, parameters) {
  const shares = usage.shares.toSorted((a, b) => (b.used_bytes ?? -1) - (a.used_bytes ?? -1));
  const parts = shares.map(({ share, used_bytes }) => ({
    name: share,
    bytes: used_bytes ?? 0,
    href: address("space", { share }),
  }));
  const shareRows = shares.map(({ share, used_bytes, recycled_bytes }, index) => ({
    key: share,
    cells: [link(parts[index].href, share), size(used_bytes), recycled_bytes ? size(recycled_bytes) : ""],
  }));
  const largest = usage.snapshots
    .filter(({ frees_bytes }) => frees_bytes)
    .sort((a, b) => Number(b.frees_bytes) - Number(a.frees_bytes));
  const snapshotRows = largest.slice(0, LARGEST_SNAPSHOTS).map(({ name, is_of_backup, frees_bytes }) => ({
    key: name,
    cells: [is_of_backup ? "The backup's snapshot" : dateAndTime(timeOfSnapshot(name)), size(frees_bytes)],
  }));
  return card(
    `Volume ${usage.volume}`,
    h("span.quiet", {}, `${size(usage.total_bytes - usage.available_bytes)} of ${size(usage.total_bytes)} in use`),
    bar(usage),
    gaps(usage, parameters),
    treemap(parts),
    table(`share-sizes-${usage.volume}`, ["Share", "Size", "In recycle bins"], shareRows),
    snapshotRows.length > 0 &&
      table(`snapshot-sizes-${usage.volume}`, ["Largest snapshots", "Deleting it frees"], snapshotRows),
  );
}

/** @param {Folders} sizes @param {URLSearchParams} parameters */
function folderCard(sizes, parameters) {
  const share = parameters.get("share") ?? "";
  const path = parameters.get("path") ?? "";
  const parts = sizes.folders.map(({ name, bytes }) => ({
    name,
    bytes: bytes ?? 0,
    href: address("space", { share, path: path ? `${path}/${name}` : name }),
  }));
  const rows = sizes.folders.map(({ name, bytes }, index) => ({
    key: name,
    cells: [link(parts[index].href, name), size(bytes)],
  }));
  return card(
    "",
    null,
    breadcrumbs(share, path, (inner) => address("space", { share, path: inner })),
    gaps(sizes, parameters),
    treemap(parts),
    table("folder-sizes", ["Folder", "Size"], rows, "There are no folders here."),
    sizes.omitted > 0 && h("p.quiet", {}, `And ${count(sizes.omitted, "smaller folder")}.`),
  );
}

/** @type {import("../main.js").View<Usage[] | Folders>} */
export const space = {
  title: () => "Space",
  isCostly: true,
  load({ overview, parameters, signal }) {
    const walk_millis = parameters.has("thorough") ? WALK_MILLIS.thorough : WALK_MILLIS.quick;
    const share = parameters.get("share");
    // The volume of a question about a share is that of the share.
    if (share) return askVolume(0, { folders: { share, path: parameters.get("path") ?? "", walk_millis } }, signal);
    return Promise.all(
      overview.volumes.map(async ({ id }) => ({
        volume: Number(id),
        ...(await askVolume(Number(id), { space: { walk_millis } }, signal)),
      })),
    );
  },
  render: (data, { parameters }) =>
    Array.isArray(data) ? data.map((usage) => volumeCard(usage, parameters)) : folderCard(data, parameters),
};
