// The dialogs that add a share, and change its settings and rights.

import { openDialog } from "../dialog.js";
import { h } from "../dom.js";
import { checkbox, choice, namesField, sizeField, textField, volumeField } from "../fields.js";

/**
 * @typedef {typeof DEFAULTS} Options
 * @typedef {{name: string, right: string}} Entry
 * @typedef {{name: string, revision: string, options: Options, entries: Entry[], rights_revision: string,
 *   row: import("../main.js").TableRow}} Share
 */

const DEFAULTS = {
  comment: "",
  size_limit: "none",
  home_limit: "none",
  recycle_days: 0,
  read_only: false,
  encrypt: false,
  hide_unreadable: false,
  unlisted: false,
  home_directories: false,
  allow_overlap: false,
};

/** @type {[string, string][]} */
export const RIGHTS = [
  ["read", "Read"],
  ["change", "Read and write"],
  ["full", "Full control"],
  ["deny", "No access"],
];

/** @type {[keyof Options, string][]} */
export const SWITCHES = [
  ["read_only", "Read-only"],
  ["encrypt", "Refuse clients that cannot encrypt"],
  ["hide_unreadable", "Hide what a user may not read"],
  ["unlisted", "Leave out of the list of shares"],
  ["allow_overlap", "Allow an overlap with a share that is more open"],
];

/** `value` returns only the options that the user has changed. @param {Options} initial */
function optionFields(initial) {
  const days = textField("Days in the recycle bin", {
    type: "number",
    min: 1,
    value: initial.recycle_days || "",
    placeholder: "No recycle bin",
  });
  const homes = checkbox("Give each user a home directory", initial.home_directories);
  const homeLimit = sizeField("Limit of each home directory", initial.home_limit);
  const showHomeLimit = () => void (homeLimit.element.hidden = !homes.value());
  homes.element.onchange = showHomeLimit;
  showHomeLimit();
  /** @type {Record<string, import("../fields.js").Field<unknown>>} */
  const fields = {
    comment: textField("Description", { value: initial.comment }),
    size_limit: sizeField("Size limit", initial.size_limit),
    recycle_days: { element: days.element, value: () => Number(days.value()) },
    home_directories: homes,
    home_limit: { element: homeLimit.element, value: () => (homes.value() ? homeLimit.value() : "none") },
    ...Object.fromEntries(SWITCHES.map(([name, label]) => [name, checkbox(label, Boolean(initial[name]))])),
  };
  const values = () =>
    Object.entries(fields).map(([name, field]) => /** @type {[keyof Options, unknown]} */ ([name, field.value()]));
  return {
    common: [fields.comment.element, h("div.pair", {}, fields.size_limit.element, days.element)],
    rare: [homes.element, homeLimit.element, SWITCHES.map(([name]) => fields[name].element)],
    value: () => Object.fromEntries(values().filter(([name, value]) => value !== initial[name])),
  };
}

/** @param {import("../main.js").Overview} overview */
export function addShare(overview) {
  const name = textField("Name", { required: true });
  const volume = volumeField(overview);
  const path = textField("Directory in the volume", { placeholder: "The name of the share" });
  const names = namesField("Users and groups", ["groups", "users"], [], "Without any, every user may use the share.");
  const right = choice("Their right", RIGHTS.slice(0, 3), "change");
  const options = optionFields(DEFAULTS);
  const more = h("details", {}, h("summary", {}, "More options"), h("div.fields", {}, path.element, options.rare));
  const changes = () => {
    const rights = names.value().length > 0 ? { names: names.value(), right: right.value() } : null;
    return [
      {
        share: {
          add: {
            name: name.value().trim(),
            volume: volume.value(),
            path: path.value() || null,
            options: options.value(),
            rights,
          },
        },
      },
    ];
  };
  const form = [name.element, volume.element, options.common, h("div.pair", {}, names.element, right.element), more];
  openDialog({ title: "Add share", verb: "Add the share", form, changes });
}

/** @param {Share} share */
export function editShare({ name, revision, options: initial }) {
  const options = optionFields(initial);
  const changes = () =>
    Object.keys(options.value()).length > 0 ? [{ share: { set: { name, revision, options: options.value() } } }] : [];
  openDialog({ title: `Settings of ${name}`, verb: "Save", form: [options.common, options.rare], changes });
}

/** @param {Share} share @param {string[]} names @param {string} right */
export const rightsChange = ({ name, rights_revision }, names, right) => ({
  share: { set_rights: { name, revision: rights_revision, rights: { names, right } } },
});

/** @param {Share} share @param {Entry} [entry] The one to change. */
export function editRights(share, entry) {
  const names = namesField(
    "Users and groups",
    ["groups", "users"],
    entry ? [entry.name] : [],
    "Everyone stands for all users.",
  );
  const right = choice("Their right", RIGHTS, entry?.right ?? "change");
  const changes = () => (names.value().length > 0 ? [rightsChange(share, names.value(), right.value())] : []);
  openDialog({ title: `Rights to ${share.name}`, verb: "Save", form: [names.element, right.element], changes });
}
