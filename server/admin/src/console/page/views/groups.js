// The cluster's groups, and the members of one.

import { call } from "../api.js";
import { openDialog } from "../dialog.js";
import { namesField, textField } from "../fields.js";
import { address, button, card, link, paged, table } from "../widgets.js";
import { membersChange, stateOf } from "./users.js";

/** @param {import("../main.js").Context} context */
const nameOf = ({ parameters }) => parameters.get("name") ?? "";

/** @param {string} group @param {string[]} names */
const additions = (group, names) => (names.length > 0 ? [membersChange(group, names, [])] : []);

function addGroup() {
  const name = textField("Name", { required: true });
  const members = namesField("Members", ["users"]);
  const changes = () => [
    { account: { add_group: { name: name.value().trim() } } },
    ...additions(name.value().trim(), members.value()),
  ];
  openDialog({ title: "Add group", verb: "Add the group", form: [name.element, members.element], changes });
}

/** @param {string} name */
function removeGroup(name) {
  openDialog({
    title: `Remove ${name}`,
    verb: "Remove the group",
    isDestructive: true,
    changes: () => [{ account: { remove_group: { name } } }],
  });
}

/** @param {string} group */
function addMembers(group) {
  const members = namesField("Users", ["users"]);
  openDialog({
    title: `Add members to ${group}`,
    verb: "Add the members",
    form: members.element,
    changes: () => additions(group, members.value()),
  });
}

/** @param {string} group @param {string} user */
function removeMember(group, user) {
  openDialog({
    title: `Remove ${user} from ${group}`,
    verb: "Remove the member",
    isDestructive: true,
    changes: () => [membersChange(group, [], [user])],
  });
}

/** @type {import("../main.js").View<import("../widgets.js").Page<{name: string, members: number}>>} */
export const groups = {
  title: () => "Groups",
  load: ({ query }) => call({ groups: query }),
  actions: () => button("Add group", addGroup, "primary"),
  render(page, context) {
    const rows = page.rows.map(({ name, members }) => ({
      key: name,
      cells: [link(address("group", { name }), name), members.toLocaleString("en")],
      actions: [button("Add members", () => addMembers(name)), button("Remove", () => removeGroup(name))],
    }));
    return card("", null, paged(context, page, table("groups", ["Group", "Members"], rows)));
  },
};

/** @type {import("../main.js").View<import("../widgets.js").Page<import("./users.js").User>>} */
export const group = {
  parent: "groups",
  title: (context) => `Group ${nameOf(context)}`,
  load: (context) => call({ users: { ...context.query, group: nameOf(context) } }),
  actions: (_, context) => button("Add members", () => addMembers(nameOf(context)), "primary"),
  render(page, context) {
    const rows = page.rows.map((user) => ({
      key: user.name,
      cells: [user.name, stateOf(user)],
      actions: button("Remove", () => removeMember(nameOf(context), user.name)),
    }));
    return card("", null, paged(context, page, table("members", ["Member", "State"], rows)));
  },
};
