// The graph of requests, and the timelines of failovers.

import { h } from "../dom.js";
import { dateAndTime } from "../format.js";

/**
 * @typedef {{seconds: number, name: string, description: string}} TimelineStep
 * @typedef {{node: number, started_at: number, age: number, steps: TimelineStep[], waits_for_clients: boolean}} Failover
 * @typedef {{start_age: number, end_age: number, rate: number}} RequestRate
 */

/** The width and height of the graph's viewBox. */
const SIZE = 100;

/** @param {RequestRate[]} rates @param {Failover[]} failovers */
export function graph(rates, failovers) {
  const peak = Math.max(0, ...rates.map(({ rate }) => rate));
  // A node that has started within the hour has less to show.
  const minutes = Math.min(Math.max(Math.ceil((rates[0]?.start_age ?? 0) / 60), 1), 60);
  const x = (/** @type {number} */ age) => SIZE * Math.max(1 - age / (minutes * 60), 0);
  const bars = rates.map(
    ({ start_age, end_age, rate }) => `M${x(start_age)} ${SIZE}v${(-SIZE * rate) / (peak || 1)}H${x(end_age)}V${SIZE}z`,
  );
  const marks = failovers.filter(({ age }) => age <= minutes * 60).map(({ age }) => `M${x(age)} 0V${SIZE}`);
  const rate = peak.toLocaleString("en", { maximumSignificantDigits: 3 });
  return h(
    "figure",
    {},
    h("p.quiet", { id: "peak" }, `Requests per second at the peak: ${rate}. Failovers (dashed): ${marks.length}`),
    h(
      "svg.graph",
      { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none", role: "img", "aria-labelledby": "peak" },
      h("path.rates", { d: bars.join("") }),
      h("path.marks", { d: marks.join("") }),
    ),
    h("figcaption.quiet", {}, h("span", {}, `${minutes} min ago`), h("span", {}, "Now")),
  );
}

/** @param {Failover} failover */
export function timeline({ node, started_at, steps, waits_for_clients }) {
  const items = steps.map(({ seconds, name, description }, index) => {
    const kind = name === "Taken over" || name === "Back" ? "served" : index === 0 ? "fault" : "";
    const time = seconds < 600 ? `${seconds.toFixed(1)} s` : `${Math.round(seconds / 60)} min`;
    return h(`li.${kind}`, {}, h("time", {}, time), h("p", {}, h("b", {}, name), ` ${description}`));
  });
  return h(
    "article",
    { key: `${node} ${started_at}` },
    h("h3", {}, `Node ${node}`),
    h("p.quiet", {}, dateAndTime(new Date(started_at * 1000))),
    h("ol.steps", {}, items),
    waits_for_clients && h("p.problem", {}, "Handles of this node still wait for their clients."),
  );
}
