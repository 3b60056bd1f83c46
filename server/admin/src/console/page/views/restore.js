// Browses a share as it was, restores files and folders, and undoes restores.

import { askVolume, call, messageOf } from "../api.js";
import { openDialog } from "../dialog.js";
import { h } from "../dom.js";
import { choice, textField } from "../fields.js";
import { ago, count, dateAndTime, fromMicros, size, timeOfSnapshot } from "../format.js";
import { address, breadcrumbs, button, card, link, notice, switcher, table } from "../widgets.js";

/**
 * @typedef {{name: string, volume: number}} ShareName
 * @typedef {{entries: {name: string, is_directory: boolean, bytes: number, modified_micros: number}[], more: boolean}} Listing
 * @typedef {{name: string, volume: number, share: string, path: string, replaced_micros: number, source: string, bytes: number | null, days_left: number}} Replaced
 * @typedef {{share: string, snapshot: string, path: string}} Place
 * @typedef {{shares: ShareName[], volume: number, snapshots: string[], place: Place, listing: Listing | null, replaced: Replaced[], problems: string[]}} Data
 */

/** @returns {import("../fields.js").Field<string>} */
const placementField = () =>
  choice(
    "Where to",
    [
      ["replace", "In place of the present files"],
      ["beside", "Beside them, under a new name"],
    ],
    "replace",
  );

/** @param {Place} place */
function restoreFromSnapshot({ share, snapshot, path }) {
  const placement = placementField();
  const changes = () => [
    { restore: { restore: { share, path, source: { snapshot }, beside: placement.value() === "beside" } } },
  ];
  openDialog({
    title: `Restore ${path ? `${share}/${path}` : share}`,
    verb: "Restore",
    form: placement.element,
    changes,
  });
}

/** A backup cannot be browsed without fetching it. @param {Place} place @param {number} volume */
async function restoreFromBackup({ share, path: initial }, volume) {
  const copies = choice("Copy", [["latest", "The latest"]], "latest");
  const path = textField("File or folder", { value: initial, placeholder: "The whole share" });
  const placement = placementField();
  const changes = () => [
    {
      restore: {
        restore: {
          share,
          path: path.value(),
          source: { backup: copies.value() },
          beside: placement.value() === "beside",
        },
      },
    },
  ];
  openDialog({
    title: `Restore ${share} from the backup`,
    verb: "Restore",
    form: [copies.element, path.element, placement.element],
    changes,
  });
  try {
    /** @type {{copies: {name: string}[]}} */
    const list = await askVolume(volume, "backups", AbortSignal.timeout(120_000));
    copies.element
      .querySelector("select")
      ?.append(...list.copies.reverse().map(({ name }) => h("option", { value: name }, name)));
  } catch (error) {
    copies.element.append(notice(messageOf(error)));
  }
}

/** @param {Replaced} files @returns {import("../widgets.js").Row} */
function replacedRow({ name, volume, share, path, replaced_micros, source, bytes, days_left }) {
  const subject = path ? `${share}/${path}` : share;
  const undo = () =>
    openDialog({
      title: `Undo the restore of ${subject}`,
      verb: "Undo the restore",
      changes: () => [{ restore: { undo: { volume, name } } }],
    });
  const discard = () =>
    openDialog({
      title: "Delete replaced files",
      verb: "Delete the files",
      isDestructive: true,
      changes: () => [{ restore: { delete_replaced: { volume, name } } }],
    });
  const cells = [subject, ago(fromMicros(replaced_micros)), source, size(bytes), count(days_left, "day")];
  return { key: name, cells, actions: [button("Undo", undo), button("Delete", discard)] };
}

/** @param {Place} place @param {Listing} listing */
function folder(place, { entries, more }) {
  const rows = entries.map(({ name, is_directory, bytes, modified_micros }) => {
    const inner = { ...place, path: place.path ? `${place.path}/${name}` : name };
    const cells = [
      is_directory ? link(address("restore", inner), `${name}/`) : name,
      !is_directory && size(bytes),
      dateAndTime(fromMicros(modified_micros)),
    ];
    return { key: name, cells, actions: button("Restore", () => restoreFromSnapshot(inner)) };
  });
  return [
    h(
      "div.heading",
      {},
      breadcrumbs(place.share, place.path, (path) => address("restore", { ...place, path })),
      button(place.path ? "Restore this folder" : "Restore the whole share", () => restoreFromSnapshot(place)),
    ),
    table("folder", ["Name", "Size", "Modified"], rows, "This folder was empty."),
    more &&
      h(
        "p.links",
        {},
        link(address("restore", { ...place, after: entries[entries.length - 1].name }), "Further entries"),
      ),
  ];
}

/** @type {import("../main.js").View<Data | null>} */
export const restore = {
  title: () => "Restore",
  isCostly: true,
  async load({ parameters, signal }) {
    /** @type {import("./snapshots.js").SnapshotList & {shares: ShareName[]}} */
    const { shares, snapshots: all } = await call("snapshots");
    const share =
      shares.find(({ name }) => name === parameters.get("share")) ??
      shares.find(({ volume }) => String(volume) === parameters.get("volume")) ??
      shares[0];
    if (!share) return null;
    const snapshots = all
      .filter(({ volume, status }) => volume === share.volume && status === "ready")
      .map(({ name }) => name)
      .sort()
      .reverse();
    const snapshot = snapshots.find((name) => name === parameters.get("snapshot")) ?? snapshots[0] ?? "";
    const place = { share: share.name, snapshot, path: parameters.get("path") ?? "" };
    /** @type {Set<string>} */
    const problems = new Set();
    // A folder that the snapshot lacks must not take away the lists in which the user can choose another.
    const ask = (/** @type {string | object} */ question) =>
      askVolume(share.volume, question, signal).catch((error) => {
        if (error.status !== 409) throw error;
        problems.add(messageOf(error));
        return null;
      });
    const [listing, replaced] = await Promise.all([
      snapshot ? ask({ browse: { ...place, after: parameters.get("after") ?? "" } }) : null,
      ask("replaced"),
    ]);
    return {
      shares,
      volume: share.volume,
      snapshots,
      place,
      listing,
      replaced: replaced?.files.reverse() ?? [],
      problems: [...problems],
    };
  },
  actions: (data) => data && button("From the backup", () => restoreFromBackup(data.place, data.volume)),
  render(data) {
    if (!data) return h("p.empty", {}, "There are no shares.");
    const { shares, snapshots, place, listing, replaced, problems } = data;
    const times = snapshots.map(
      (name) =>
        /** @type {[string, string]} */ ([name, `${dateAndTime(timeOfSnapshot(name))} (${ago(timeOfSnapshot(name))})`]),
    );
    const choices = h(
      "div.pair",
      {},
      switcher(
        "Share",
        shares.map(({ name }) => [name, name]),
        place.share,
        (share) => address("restore", { share, snapshot: place.snapshot }),
      ),
      times.length > 0 &&
        switcher("As it was on", times, place.snapshot, (snapshot) => address("restore", { ...place, snapshot })),
    );
    const none =
      times.length === 0 &&
      h("p.empty", {}, "The volume of this share has no snapshots. ", link(address("snapshots"), "Take one"));
    return [
      card(
        "",
        null,
        choices,
        problems.map((problem) => notice(problem)),
        none,
        listing && folder(place, listing),
      ),
      card(
        "Replaced by restores",
        null,
        table(
          "replaced",
          ["Files", "Replaced", "Restored from", "Size", "Kept for"],
          replaced.map(replacedRow),
          "Nothing. What a restore replaces is kept here for some days.",
        ),
      ),
    ];
  },
};
