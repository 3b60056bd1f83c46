// What protects each volume: snapshots, the backup, the mirror and scrubs.

import { call } from "../api.js";
import { h } from "../dom.js";
import { ago, count, dateAndTime, every, fromMicros, size, timeOfSnapshot } from "../format.js";
import { address, advice, badge, card, facts, link, notice } from "../widgets.js";

/**
 * @typedef {{target: string, interval_seconds: number, copied_micros: number, sent_bytes: number, proved_micros: number}} Backup
 * @typedef {{node: number, can_take: boolean, copy_outdated: boolean, obstacle: string}} Host
 * @typedef {object} Protection
 * @property {number} volume
 * @property {{count: number, newest: string | null, schedules: import("./snapshots.js").Schedule[], problems: string[]}} snapshots
 * @property {{record: Backup | null, problems: string[]}} backup
 * @property {{finished_micros: number | null, summary: string | null, interval_seconds: number | null, problems: string[]}} scrub
 * @property {{volume: {state: string, owner: number, hosts: Host[]} | null, problems: string[]}} mirror
 * @typedef {import("../dom.js").Child} Child
 */

/** @param {Date} time */
const when = (time) => `${ago(time)}, ${dateAndTime(time)}`;
/** @param {string} text */
const hint = (text) => h("p.quiet", {}, advice(text));

/**
 * @param {string} title
 * @param {string[]} problems
 * @param {string} missing What the badge says if there is no evidence that all is well.
 * @param {...Child} content
 */
function part(title, problems, missing, ...content) {
  const state =
    problems.length > 0 ? badge("Needs attention", "warning") : missing ? badge(missing) : badge("OK", "good");
  return card(
    title,
    state,
    content,
    problems.map((problem) => notice(problem)),
  );
}

/** @param {Protection["snapshots"]} snapshots */
function snapshotsPart({ count: number, newest, schedules, problems }) {
  const plan = schedules.map(({ interval_seconds, keep }) => `${every(interval_seconds)}, ${keep} kept`).join("; ");
  const details = facts([
    ["Schedule", plan],
    ["Newest", newest && when(timeOfSnapshot(newest))],
    ["In all", count(number, "snapshot")],
  ]);
  return part(
    "Snapshots",
    problems,
    !plan ? "No schedule" : !newest ? "None yet" : "",
    details,
    h("p.links", {}, link(address("snapshots"), "Manage snapshots")),
  );
}

/** @param {Protection["backup"]} backup */
function backupPart({ record, problems }) {
  if (!record)
    return part(
      "Backup",
      problems,
      "None known",
      hint("No host reports a backup of this volume. `holdfast backup set` sets one up."),
    );
  const { target, interval_seconds, copied_micros, sent_bytes, proved_micros } = record;
  const details = facts([
    ["Target", target],
    ["Schedule", every(interval_seconds)],
    ["Latest copy", copied_micros > 0 && `${when(fromMicros(copied_micros))}; ${size(sent_bytes)} sent`],
    ["Read back", proved_micros > 0 ? when(fromMicros(proved_micros)) : "Not yet"],
  ]);
  return part("Backup", problems, copied_micros > 0 ? "" : "No copy yet", details);
}

/** @param {Protection["mirror"]} mirror */
function mirrorPart({ volume, problems }) {
  if (!volume)
    return part(
      "Mirror and standby",
      problems,
      "Not used",
      hint("The volume does not move between hosts. Redundancy and scrubs are up to the storage."),
    );
  const role = (/** @type {Host} */ { node, can_take, copy_outdated, obstacle }) => {
    if (node === volume.owner) return `Owner: ${volume.state}`;
    return can_take
      ? "Standby: can take over now"
      : advice(obstacle || (copy_outdated ? "Its copy is outdated" : "Cannot take over"));
  };
  return part(
    "Mirror and standby",
    problems,
    volume.state === "served" ? "" : volume.state,
    facts(volume.hosts.map((host) => [`Node ${host.node}`, role(host)])),
  );
}

/** @param {Protection["scrub"]} scrub */
function scrubPart({ finished_micros, summary, interval_seconds, problems }) {
  const plan = interval_seconds !== null && (interval_seconds > 0 ? every(interval_seconds) : "Turned off");
  const details = facts([
    ["Schedule", plan],
    ["Latest", finished_micros && when(fromMicros(finished_micros))],
    ["Result", summary],
  ]);
  return part("Scrubs", problems, summary ? "" : "None yet", details);
}

/** @type {import("../main.js").View<Protection[]>} */
export const protection = {
  title: () => "Protection",
  load: () => call("protection"),
  render: (volumes) =>
    volumes.map(({ volume, snapshots, backup, mirror, scrub }) => [
      h("h2.volume", {}, `Volume ${volume}`),
      h(
        "div.grid",
        { key: volume },
        snapshotsPart(snapshots),
        backupPart(backup),
        mirrorPart(mirror),
        mirror.volume && scrubPart(scrub),
      ),
    ]),
};
