// The frame of the console: logon, navigation, and the loop that keeps the present view up to date.

import { RequestError, call, messageOf, token } from "./api.js";
import { h, patch } from "./dom.js";
import { files, sessions } from "./views/clients.js";
import { cluster } from "./views/cluster.js";
import { group, groups } from "./views/groups.js";
import { protection } from "./views/protection.js";
import { restore } from "./views/restore.js";
import { share } from "./views/share.js";
import { shares } from "./views/shares.js";
import { snapshots } from "./views/snapshots.js";
import { space } from "./views/space.js";
import { users } from "./views/users.js";
import { address, advice, badge, button } from "./widgets.js";

/**
 * @typedef {import("./dom.js").Child} Child
 * @typedef {{id: string, cells: string[], problems: string[], action: string | null, space: [number, number] | null}} TableRow
 * @typedef {object} Overview
 * @property {string} cluster
 * @property {number} node
 * @property {"read_only" | "operator" | "administrator"} role
 * @property {"OK" | "WARNING" | "CRITICAL"} health
 * @property {string} headline
 * @property {string[]} problems
 * @property {boolean} is_outdated
 * @property {string} voters
 * @property {{shares: number, sessions: number, opens: number}} counts
 * @property {TableRow[]} nodes
 * @property {TableRow[]} volumes
 * @property {TableRow[]} addresses
 * @property {import("./views/activity.js").Failover[]} failovers
 * @property {import("./views/activity.js").RequestRate[]} activity
 *
 * @typedef {object} Context
 * @property {Overview} overview
 * @property {URLSearchParams} parameters
 * @property {{filter: string, page: number}} query
 * @property {(delayMillis?: number) => void} refresh
 * @property {AbortSignal} signal Aborted when the view needs other data than it has asked for.
 */
/**
 * @template T
 * @typedef {object} View
 * @property {(context: Context) => string} title
 * @property {(context: Context) => Promise<T>} load
 * @property {(data: T, context: Context) => Child} render
 * @property {(data: T, context: Context) => Child} [actions] Beside the title.
 * @property {(context: Context) => void} [enter]
 * @property {boolean} [isCostly] Its data is loaded once, and again only after a change or a failure.
 * @property {string} [parent] The view whose entry in the navigation stands for this one.
 */

const ROOT = /** @type {Element} */ (document.getElementById("frame"));
const POLL_MILLIS = 1500;
/** A host that has lost its power answers nothing. The next request may reach the node that has taken its address. */
const OVERVIEW_TIMEOUT_MILLIS = 6000;
/** @type {Record<string, View<any>>} */
const VIEWS = { cluster, shares, share, users, groups, group, snapshots, restore, protection, space, sessions, files };
/**
 * View, label, the path of an icon, and whether only administrators have it.
 * @type {[string, string, string, boolean][]}
 */
const NAVIGATION = [
  ["cluster", "Cluster", "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01", false],
  ["shares", "Shares", "M3 6h6l2 2h10v11H3z", false],
  ["users", "Users", "M8 8a4 4 0 108 0 4 4 0 00-8 0M4 21c0-8 16-8 16 0", true],
  ["groups", "Groups", "M6 8a3 3 0 106 0 3 3 0 00-6 0M2 20c0-7 14-7 14 0M16 5a3 3 0 010 6M18 15c3 1 4 3 4 5", true],
  ["snapshots", "Snapshots", "M3 8h4l2-3h6l2 3h4v11H3zM9 13a3 3 0 106 0 3 3 0 00-6 0", true],
  ["restore", "Restore", "M4 12a8 8 0 103-6L4 9M4 4v5h5M12 8v4l3 2", true],
  ["protection", "Protection", "M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4", true],
  ["space", "Space", "M3 4h18v16H3zM12 4v16M12 12h9M16 12v8", true],
  ["sessions", "Sessions", "M3 5h18v11H3zM8 20h8M12 16v4", false],
  ["files", "Open files", "M6 3h8l4 4v14H6zM14 3v4h4", false],
];
const TONES = /** @type {const} */ ({ OK: "good", WARNING: "warning", CRITICAL: "critical" });

/** @type {Overview | null} */
let overview = null;
let connectionProblem = "";
let overviewTimer = 0;
let isMenuOpen = false;
let isPointerDown = false;
let route = readRoute();

function readRoute() {
  const [, name = "", search = ""] = /^#\/(\w+)(?:\?(.*))?$/.exec(location.hash) ?? [];
  return {
    hash: location.hash,
    name: Object.hasOwn(VIEWS, name) ? name : "cluster",
    parameters: new URLSearchParams(search),
    query: { filter: "", page: 0 },
    /** @type {{data: unknown} | null} */
    loaded: null,
    problem: "",
    loading: new AbortController(),
    timer: 0,
  };
}

/** @param {Overview} overview @returns {Context} */
const contextOf = (overview) => ({
  overview,
  parameters: route.parameters,
  query: route.query,
  refresh,
  signal: route.loading.signal,
});

async function pollOverview() {
  const isFirst = overview === null;
  try {
    if (token.get() && !(document.hidden && overview)) {
      overview = /** @type {Overview} */ (await call("overview", OVERVIEW_TIMEOUT_MILLIS));
      connectionProblem = "";
      // During an update, the address can move to a node of release 0.5, which has a page of its own.
      if (!overview.role) return location.reload();
      if (isFirst) enter();
    }
  } catch (error) {
    connectionProblem = messageOf(error);
  }
  if (!token.get()) overview = null;
  render();
  clearTimeout(overviewTimer);
  overviewTimer = setTimeout(pollOverview, POLL_MILLIS);
}

/** Drops the replies that are under way, and loads the view's data again. */
function refresh(delayMillis = 0) {
  route.loading.abort();
  route.loading = new AbortController();
  clearTimeout(route.timer);
  route.timer = setTimeout(load, delayMillis);
}

async function load() {
  if (!overview) return;
  if (document.hidden && route.loaded) return refresh(POLL_MILLIS);
  const context = contextOf(overview);
  const view = VIEWS[route.name];
  let isWorthRepeating = !view.isCostly;
  try {
    const data = await view.load(context);
    if (context.signal.aborted) return;
    Object.assign(route, { loaded: { data }, problem: "" });
  } catch (error) {
    if (context.signal.aborted) return;
    route.problem = messageOf(error);
    isWorthRepeating ||= error instanceof RequestError && (error.mayHaveEffect || error.isUnavailable);
  }
  render();
  if (isWorthRepeating) refresh(POLL_MILLIS);
}

function enter() {
  if (overview) VIEWS[route.name].enter?.(contextOf(overview));
  refresh();
}

function navigate() {
  const secret = /^#token=(\w+)$/.exec(location.hash)?.[1];
  if (secret) {
    history.replaceState(null, "", location.pathname);
    logOn(secret);
  }
  route.loading.abort();
  clearTimeout(route.timer);
  route = readRoute();
  isMenuOpen = false;
  render();
  enter();
}

/** @param {string} secret */
function logOn(secret) {
  token.set(secret);
  overview = null;
  connectionProblem = "";
  pollOverview();
}

function render() {
  // A row that moved between the press and the release of a button would lose the click.
  if (!isPointerDown) patch(ROOT, overview ? frame(overview) : logonForm());
  document.title = overview
    ? `${overview.cluster}: ${connectionProblem ? "not connected" : overview.health}`
    : "Holdfast";
}

function logonForm() {
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    logOn(String(new FormData(form).get("token")).trim());
    form.reset();
  };
  const field = {
    name: "token",
    type: "password",
    "aria-label": "Token",
    placeholder: "Token",
    pattern: "\\s*[!-~]+\\s*",
    autocomplete: "current-password",
    required: true,
  };
  return h(
    "form.card.logon",
    { onsubmit },
    h("h1", {}, "Holdfast"),
    h("div.joined", {}, h("input", field), h("button.primary", {}, "Log on")),
    connectionProblem && h("p.notice.critical", { role: "alert" }, advice(connectionProblem)),
    h("p.quiet", {}, advice("Create a token on any node with `holdfast console add-token NAME --administer`.")),
  );
}

/** @param {Overview} overview */
function navigation({ cluster, node, role, health }) {
  const current = VIEWS[route.name].parent ?? route.name;
  const entries = NAVIGATION.filter(([, , , administers]) => !administers || role === "administrator").map(
    ([name, label, icon]) =>
      h(
        "a",
        { href: address(name), "aria-current": name === current && "page" },
        h("svg", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: icon })),
        label,
      ),
  );
  const toggle = () => {
    isMenuOpen = !isMenuOpen;
    render();
  };
  const logOff = () => {
    token.forget();
    location.reload();
  };
  const state = connectionProblem ? badge("Not connected", "critical") : badge(health, TONES[health]);
  const menu = h("button.menu", { type: "button", "aria-expanded": String(isMenuOpen), onclick: toggle }, "Menu");
  return h(
    `aside.${isMenuOpen ? "open" : ""}`,
    {},
    h(
      "header",
      {},
      h("div", {}, h("b", {}, "Holdfast"), h("small", {}, cluster)),
      h("span", { id: "health" }, state),
      menu,
    ),
    h("nav", {}, entries),
    h(
      "footer",
      {},
      h("small", { id: "origin" }, `Node ${node}, ${role.replace("_", "-")}`),
      button("Log off", logOff, "link"),
    ),
  );
}

/** @param {Overview} overview */
function frame(overview) {
  const view = VIEWS[route.name];
  const context = contextOf(overview);
  const { loaded } = route;
  const problem = connectionProblem || route.problem;
  const isOutdated = overview.is_outdated && !problem && route.name !== "cluster";
  const content = loaded ? view.render(loaded.data, context) : !problem && h("p.quiet.busy", {}, "Loading…");
  return [
    navigation(overview),
    h(
      "main",
      { key: route.hash },
      h(
        "div.heading",
        {},
        h("h1", {}, view.title(context)),
        h("div.actions", {}, loaded && view.actions?.(loaded.data, context)),
      ),
      problem && h("p.notice.critical", { role: "alert" }, advice(problem)),
      isOutdated && h("p.notice.warning", {}, "This page may be out of date. ", advice(overview.headline)),
      h(`div.content.${problem ? "stale" : ""}`, {}, content),
    ),
  ];
}

addEventListener("pointerdown", () => (isPointerDown = true));
// The list of a <select> and a context menu swallow the release of the button.
addEventListener("pointermove", ({ buttons }) => (isPointerDown &&= buttons !== 0));
for (const name of ["pointerup", "pointercancel", "contextmenu", "change", "blur"]) {
  addEventListener(name, () => {
    isPointerDown = false;
    setTimeout(render);
  });
}
addEventListener("change-ended", () => refresh());
addEventListener("hashchange", navigate);
navigate();
pollOverview();
