// Snapshots, and their schedules.

import { call } from "../api.js";
import { openDialog } from "../dialog.js";
import { h } from "../dom.js";
import { checkbox, choice, textField, volumeField } from "../fields.js";
import { ago, dateAndTime, every, timeOfSnapshot } from "../format.js";
import { address, badge, button, card, link, paged, table } from "../widgets.js";

/**
 * @typedef {{volume: number, name: string, origin: string, status: string, note: string, kept: boolean, omissions: {path: string, reason: string}[]}} Snapshot
 * @typedef {{volume: number, interval_seconds: number, keep: number, due: boolean}} Schedule
 * @typedef {{snapshots: Snapshot[], schedules: Schedule[]}} SnapshotList
 * @typedef {import("../main.js").Overview} Overview
 */

const INTERVALS = [900, 3_600, 4 * 3_600, 86_400, 7 * 86_400, 30 * 86_400];
const PAGE_ROWS = 50;

/** @param {number} volume @param {string | object} action */
const change = (volume, action) => [{ snapshot: { volume, action } }];

/** @param {Overview} overview */
function takeSnapshot(overview) {
  const volume = volumeField(overview);
  const form = !volume.element.hidden && volume.element;
  openDialog({
    title: "Take a snapshot",
    verb: "Take the snapshot",
    form,
    changes: () => change(volume.value(), "create"),
  });
}

/** @param {Overview} overview @param {Schedule} [schedule] The one to change. */
function editSchedule(overview, schedule) {
  const volume = volumeField(overview);
  const intervals = schedule ? [schedule.interval_seconds] : INTERVALS;
  const interval = choice(
    "Take a snapshot",
    intervals.map((seconds) => [String(seconds), every(seconds)]),
    "86400",
  );
  const keep = textField("Snapshots to keep", { type: "number", min: 1, required: true, value: schedule?.keep ?? 30 });
  const changes = () =>
    change(schedule?.volume ?? volume.value(), {
      schedule: { interval_seconds: Number(interval.value()), keep: Number(keep.value()) },
    });
  const form = [!schedule && volume.element, h("div.pair", {}, interval.element, keep.element)];
  openDialog({ title: schedule ? "Edit schedule" : "Add schedule", verb: "Save", form, changes });
}

/** @param {Schedule} schedule */
function removeSchedule({ volume, interval_seconds }) {
  const changes = () => change(volume, { schedule: { interval_seconds, keep: 0 } });
  openDialog({ title: "Remove schedule", verb: "Remove the schedule", isDestructive: true, changes });
}

/** @param {Snapshot} snapshot */
function editSnapshot({ volume, name, note, kept }) {
  const newNote = textField("Note", { value: note });
  const isKept = checkbox("Keep it: nothing can delete it", kept);
  const changes = () => {
    const annotate = {
      name,
      note: newNote.value() === note ? null : newNote.value(),
      kept: isKept.value() === kept ? null : !kept,
    };
    return annotate.note === null && annotate.kept === null ? [] : change(volume, { annotate });
  };
  openDialog({ title: `Edit ${name}`, verb: "Save", form: [newNote.element, isKept.element], changes });
}

/** @param {Snapshot} snapshot */
function deleteSnapshot({ volume, name }) {
  openDialog({
    title: `Delete ${name}`,
    verb: "Delete the snapshot",
    isDestructive: true,
    changes: () => change(volume, { delete: { name } }),
  });
}

/** @param {Snapshot} snapshot @returns {import("../widgets.js").Row} */
function snapshotRow(snapshot) {
  const { volume, name, origin, status, note, kept, omissions } = snapshot;
  const time = timeOfSnapshot(name);
  const title =
    status === "ready" ? link(address("restore", { volume, snapshot: name }), dateAndTime(time)) : dateAndTime(time);
  const marks = [status !== "ready" && badge(status, "warning"), kept && badge("Kept", "good"), note && ` ${note}`];
  return {
    key: `${volume} ${name}`,
    cells: [h("span", { title: name }, title), ago(time), volume, origin, marks],
    problems: omissions.map(({ path, reason }) => `Lacks /${path}: ${reason}`),
    actions: [button("Edit", () => editSnapshot(snapshot)), !kept && button("Delete", () => deleteSnapshot(snapshot))],
  };
}

/** @type {import("../main.js").View<SnapshotList>} */
export const snapshots = {
  title: () => "Snapshots",
  load: () => call("snapshots"),
  actions: (_, { overview }) => button("Take a snapshot", () => takeSnapshot(overview), "primary"),
  render({ snapshots, schedules }, context) {
    const { overview, query } = context;
    const scheduleRows = schedules.map((schedule) => ({
      key: `${schedule.volume} ${schedule.interval_seconds}`,
      cells: [
        every(schedule.interval_seconds),
        schedule.keep,
        schedule.volume,
        schedule.due ? badge("Due", "warning") : badge("Up to date", "good"),
      ],
      actions: [
        button("Edit", () => editSchedule(overview, schedule)),
        button("Remove", () => removeSchedule(schedule)),
      ],
    }));
    const found = snapshots.filter(({ name, origin, note }) =>
      `${name} ${origin} ${note}`.toLowerCase().includes(query.filter.toLowerCase()),
    );
    found.sort((a, b) => b.name.localeCompare(a.name));
    const pages = Math.max(Math.ceil(found.length / PAGE_ROWS), 1);
    const page = Math.min(query.page, pages - 1);
    const rows = found.slice(page * PAGE_ROWS, (page + 1) * PAGE_ROWS).map(snapshotRow);
    return [
      card(
        "Schedules",
        button("Add schedule", () => editSchedule(overview)),
        table(
          "schedules",
          ["Interval", "Keeps", "Volume", "State"],
          scheduleRows,
          "No snapshots are taken automatically.",
        ),
      ),
      card(
        "All snapshots",
        null,
        paged(
          context,
          { rows, total: found.length, page, pages },
          table("snapshots", ["Taken", "Age", "Volume", "Origin", "Note"], rows),
        ),
      ),
    ];
  },
};
