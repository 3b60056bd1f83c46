// The first view: health, nodes, storage and addresses.

import { h } from "../dom.js";
import { address, advice, badge, card, meter, table } from "../widgets.js";
import { graph, timeline } from "./activity.js";
import { operatorRow } from "./clients.js";

/** @typedef {import("../main.js").Overview} Overview */

/** @param {Overview} overview */
function health({ health, headline, problems, is_outdated }) {
  return h(
    "section.card.health",
    { "data-health": health },
    h("h2", { id: "headline", "aria-live": "polite" }, advice(headline)),
    is_outdated && h("p.quiet", {}, "Without a quorum, this page may be out of date."),
    problems.length > 1 &&
      h(
        "ul",
        {},
        problems.slice(1).map((problem) => h("li", {}, advice(problem))),
      ),
  );
}

/** @param {string} view @param {number} number @param {string} label */
const tile = (view, number, label) =>
  h("a.card.tile", { href: address(view) }, h("b", {}, number.toLocaleString("en")), label);

/** @param {import("../main.js").TableRow} node @param {import("../main.js").Context} context */
function nodeRow(node, context) {
  const [name, state, ...others] = node.cells;
  const tone = /^(live|arbiter)/.test(state) ? "good" : /^(drain|removed)/.test(state) ? "warning" : "critical";
  return { ...operatorRow(node, context), cells: [name, badge(state, tone), ...others] };
}

/** @type {import("../main.js").View<void>} */
export const cluster = {
  title: () => "Cluster",
  isCostly: true,
  load: async () => {},
  render(_, context) {
    const { counts, nodes, voters, volumes, addresses, activity, failovers } = context.overview;
    const volumeRows = volumes.map(({ id, cells, problems, space }) => ({
      key: id,
      cells: [...cells, space && meter(space)],
      problems,
    }));
    const addressRows = addresses.map((row) => operatorRow(row, context));
    return [
      health(context.overview),
      h(
        "div.tiles",
        {},
        tile("shares", counts.shares, "Shares"),
        tile("sessions", counts.sessions, "Sessions"),
        tile("files", counts.opens, "Open files"),
      ),
      card(
        "Nodes",
        null,
        table(
          "nodes",
          ["Node", "State", "Address", "Version", "Sessions", "Open files"],
          nodes.map((node) => nodeRow(node, context)),
        ),
        h("p.quiet", {}, voters),
      ),
      card("Storage", null, table("volumes", ["Volume", "State", "Shares", "In use"], volumeRows)),
      addresses.length > 0 &&
        card("Floating addresses", null, table("addresses", ["Address", "Node", "Clients", "State"], addressRows)),
      card("Requests to this node", null, graph(activity, failovers)),
      card(
        "Recent failovers",
        null,
        h(
          "div",
          { id: "failovers" },
          failovers.length > 0 ? failovers.map(timeline) : h("p.empty", {}, "None since this node started"),
        ),
      ),
    ];
  },
};
