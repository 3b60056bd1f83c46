// The cluster's users.

import { call } from "../api.js";
import { openDialog } from "../dialog.js";
import { checkbox, namesField, passwordField, textField } from "../fields.js";
import { address, badge, button, card, link, paged, table } from "../widgets.js";

/** @typedef {{name: string, disabled: boolean, member_of: string[], groups: string[]}} User */

const ADMINISTRATORS = { name: "Administrators", sid: "S-1-5-32-544" };
const GROUPS_HINT =
  "Members of Administrators manage files and shares from Windows. They get no token for this console.";

/** The built-in group has no record in the cluster, and so no view. @param {User} user */
const builtInGroups = ({ groups }) => (groups.includes(ADMINISTRATORS.sid) ? [ADMINISTRATORS.name] : []);

/** @param {string} group @param {string[]} added @param {string[]} removed */
export const membersChange = (group, added, removed) => ({ account: { change_members: { group, added, removed } } });

function addUser() {
  const name = textField("Name", { required: true });
  const password = passwordField();
  const groups = namesField("Groups", ["groups"], [], GROUPS_HINT);
  const changes = () => {
    const user = name.value().trim();
    return [
      { account: { add_user: { name: user, password: password.value() } } },
      ...groups.value().map((group) => membersChange(group, [user], [])),
    ];
  };
  openDialog({
    title: "Add user",
    verb: "Add the user",
    form: [name.element, password.element, groups.element],
    changes,
  });
}

/** @param {User} user */
function editUser(user) {
  const { name, disabled } = user;
  const before = new Set([...user.member_of, ...builtInGroups(user)]);
  const groups = namesField("Groups", ["groups"], [...before], GROUPS_HINT);
  const isDisabled = checkbox("Disabled: the user cannot log on", disabled);
  const changes = () => {
    const after = new Set(groups.value());
    return [
      ...(isDisabled.value() === disabled ? [] : [{ account: { set_disabled: { name, disabled: !disabled } } }]),
      ...[...before.difference(after)].map((group) => membersChange(group, [], [name])),
      ...[...after.difference(before)].map((group) => membersChange(group, [name], [])),
    ];
  };
  openDialog({ title: `Edit ${name}`, verb: "Save", form: [groups.element, isDisabled.element], changes });
}

/** @param {User} user */
function setPassword({ name }) {
  const password = passwordField();
  const changes = () => [{ account: { set_password: { name, password: password.value() } } }];
  openDialog({ title: `New password for ${name}`, verb: "Set the password", form: password.element, changes });
}

/** @param {User} user */
function removeUser({ name }) {
  openDialog({
    title: `Remove ${name}`,
    verb: "Remove the user",
    isDestructive: true,
    changes: () => [{ account: { remove_user: { name } } }],
  });
}

/** @param {User} user */
function groupsOf(user) {
  const links = user.member_of.map((name) => link(address("group", { name }), name));
  return [...links, ...builtInGroups(user)].map((group, index) => [index > 0 && ", ", group]);
}

/** @param {User} user */
export const stateOf = ({ disabled }) => (disabled ? badge("Disabled", "warning") : badge("Enabled", "good"));

/** @type {import("../main.js").View<import("../widgets.js").Page<User>>} */
export const users = {
  title: () => "Users",
  load: ({ query }) => call({ users: query }),
  actions: () => button("Add user", addUser, "primary"),
  render(page, context) {
    const rows = page.rows.map((user) => ({
      key: user.name,
      cells: [user.name, groupsOf(user), stateOf(user)],
      actions: [
        button("Edit", () => editUser(user)),
        button("Password", () => setPassword(user)),
        button("Remove", () => removeUser(user)),
      ],
    }));
    return card("", null, paged(context, page, table("users", ["User", "Groups", "State"], rows)));
  },
};
