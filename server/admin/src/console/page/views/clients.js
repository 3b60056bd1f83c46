// Sessions and open files, and the buttons of an operator.

import { call, messageOf } from "../api.js";
import { openDialog } from "../dialog.js";
import { button, card, notice, paged, table } from "../widgets.js";

/**
 * @typedef {import("../main.js").TableRow} TableRow
 * @typedef {import("../main.js").Context} Context
 * @typedef {import("../main.js").View<import("../widgets.js").Page<TableRow>>} TableView
 */

/** @type {Record<string, {label: string, title: string, verb: string, isDestructive: boolean}>} */
const OPERATIONS = {
  drain_node: { label: "Drain", title: "Drain node", verb: "Drain", isDestructive: false },
  resume_node: { label: "Resume", title: "Resume node", verb: "Resume", isDestructive: false },
  close_file: { label: "Close", title: "Close", verb: "Close the file", isDestructive: true },
  close_session: { label: "End", title: "End the session of", verb: "End the session", isDestructive: true },
};

let recallProblem = "";

/**
 * A row that the node has worded, with its button.
 * @param {TableRow} row
 * @param {Context} context
 * @returns {import("../widgets.js").Row}
 */
export function operatorRow({ id, cells, problems, action }, { overview }) {
  if (!action || overview.role === "read_only") return { key: id, cells, problems };
  const { label, title, verb, isDestructive } = OPERATIONS[action];
  const open = () =>
    openDialog({ title: `${title} ${cells[0]}`, verb, isDestructive, changes: () => [{ node: { [action]: id } }] });
  return { key: id, cells, problems, actions: button(label, open) };
}

/** @param {string} id @param {string[]} columns @returns {TableView["render"]} */
const list = (id, columns) => (page, context) =>
  card(
    "",
    null,
    paged(
      context,
      page,
      table(
        id,
        columns,
        page.rows.map((row) => operatorRow(row, context)),
      ),
    ),
  );

/** Collects the files that other nodes have opened under a delegation. @param {Context} context */
async function recall({ refresh }) {
  recallProblem = await call("recall_delegations").then(() => "", messageOf);
  refresh();
}

/** @type {TableView} */
export const sessions = {
  title: () => "Sessions",
  load: ({ query }) => call({ sessions: query }),
  render: list("sessions", ["User", "Client", "Node", "Open files"]),
};

/** @type {TableView} */
export const files = {
  title: () => "Open files",
  enter: recall,
  load: ({ query }) => call({ files: query }),
  actions: (_, context) => button("Refresh", () => recall(context)),
  render: (page, context) => [
    recallProblem && notice(`The list may be incomplete. ${recallProblem}`),
    list("files", ["File", "User", "Client", "Node", "Access"])(page, context),
  ],
};
