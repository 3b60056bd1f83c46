// One share: its settings, who may use it, its rename and its removal.

import { call } from "../api.js";
import { openDialog } from "../dialog.js";
import { h } from "../dom.js";
import { textField } from "../fields.js";
import { count } from "../format.js";
import { address, badge, button, card, facts, link, meter, notice, table } from "../widgets.js";
import { RIGHTS, SWITCHES, editRights, editShare, rightsChange } from "./share_form.js";

/** @typedef {import("./share_form.js").Share} Share */

/** @param {Share} share */
function rename({ name }) {
  const newName = textField("New name", { value: name, required: true });
  const changes = () => [{ share: { rename: { name, new_name: newName.value().trim() } } }];
  openDialog({
    title: `Rename ${name}`,
    verb: "Rename the share",
    form: newName.element,
    changes,
    next: address("shares"),
  });
}

/** @param {Share} share */
function remove({ name }) {
  const changes = () => [{ share: { remove: { name } } }];
  openDialog({
    title: `Remove ${name}`,
    verb: "Remove the share",
    isDestructive: true,
    changes,
    next: address("shares"),
  });
}

/** @param {Share} share @param {import("../main.js").Overview} overview */
function settings(share, overview) {
  const { name, options, row } = share;
  const server = overview.addresses[0]?.id ?? location.hostname;
  const limit = (/** @type {string} */ text) => (text === "none" ? "None" : text.replace(/(\d)(\D)/, "$1 $2"));
  const related = [
    link(address("space", { share: name }), "What takes the space"),
    link(address("restore", { share: name }), "Restore files"),
  ];
  return card(
    "Settings",
    button("Edit", () => editShare(share)),
    facts([
      ["Windows", h("code", {}, `\\\\${server}\\${name}`)],
      ["macOS and Linux", h("code", {}, `smb://${server}/${encodeURIComponent(name)}`)],
      ["Description", options.comment],
      ["Directory", row.cells[1]],
      ["Size limit", limit(options.size_limit)],
      ["In use", row.space && meter(row.space)],
      ["Home directories", options.home_directories && `Yes. Limit of each: ${limit(options.home_limit)}`],
      ["Recycle bin", options.recycle_days > 0 ? count(options.recycle_days, "day") : "None"],
      [
        "Options",
        SWITCHES.filter(([option]) => options[option])
          .map(([, label]) => label)
          .join(", "),
      ],
    ]),
    h("p.links", {}, related),
  );
}

/** @param {Share} share */
function rights(share) {
  /** @param {string} title @param {string} verb @param {string[]} names @param {string} right */
  const confirm = (title, verb, names, right) => () =>
    openDialog({ title, verb, isDestructive: true, changes: () => [rightsChange(share, names, right)] });
  const rows = share.entries.map((entry) => {
    const label = RIGHTS.find(([right]) => right === entry.right)?.[1] ?? `Special (${entry.right})`;
    const actions = [
      button("Change", () => editRights(share, entry)),
      button("Remove", confirm(`Remove the entry of ${entry.name}`, "Remove the entry", [entry.name], "revoke")),
    ];
    return {
      key: entry.name,
      cells: [entry.name, badge(label, entry.right === "deny" ? "critical" : "neutral")],
      actions,
    };
  });
  const open =
    rows.length > 0 &&
    button("Open to all", confirm(`Open ${share.name} to all users`, "Remove all entries", [], "open"));
  return card(
    "Who may use it",
    [open, button("Add entry", () => editRights(share))],
    table("rights", ["User or group", "Right"], rows, "Every user may use this share."),
  );
}

/** @type {import("../main.js").View<Share>} */
export const share = {
  parent: "shares",
  title: ({ parameters }) => parameters.get("name") ?? "",
  load: ({ parameters }) => call({ share: parameters.get("name") ?? "" }),
  actions: (share) => [button("Rename", () => rename(share)), button("Remove share", () => remove(share))],
  render: (share, { overview }) => [
    share.row.problems.map((problem) => notice(problem)),
    settings(share, overview),
    rights(share),
  ],
};
