// @ts-check
// The console's page. Every value from the node becomes a text node, never markup.

/** @typedef {{id: string, cells: string[], problems: string[], action: keyof typeof ACTIONS | null}} TableRow */
/** @typedef {{rows: TableRow[], total: number, page: number, pages: number}} TablePage */
/** @typedef {{seconds: number, name: string, description: string}} TimelineStep */
/** @typedef {{node: number, started_at: number, age: number, steps: TimelineStep[], waits_for_clients: boolean}} Failover */
/** @typedef {{start_age: number, end_age: number, rate: number}} RequestRate */
/**
 * @typedef {{cluster: string, node: number, health: string, headline: string, findings: string, is_outdated: boolean,
 *   voters: string, read_only: boolean, nodes: TableRow[], volumes: TableRow[], addresses: TableRow[], failovers: Failover[],
 *   activity: RequestRate[]}} Overview
 */

/** The width and height of the graph's viewBox. */
const GRAPH_SIZE = 100;
const LISTS = ["shares", "sessions", "files"];
const POLL_MILLIS = 1500;
const TYPING_PAUSE_MILLIS = 200;
const REQUEST_TIMEOUT_MILLIS = 15000;
const ACTIONS = {
  drain_node: { button: "Drain", title: "Drain node", warning: "Its clients move to other nodes." },
  resume_node: { button: "Resume", title: "Resume node", warning: "It accepts clients again." },
  close_file: { button: "Close", title: "Close", warning: "Changes that the client has not saved are lost." },
  close_session: { button: "End", title: "End the session of", warning: "Its files are closed, and unsaved changes are lost." },
};

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const filter = /** @type {HTMLInputElement} */ (byId("filter"));
const tokenField = /** @type {HTMLInputElement} */ (byId("token"));

/** The JSON from which an element was built. An unchanged one is kept, with its focus and selection. */
/** @type {WeakMap<Element, string>} */
const sources = new WeakMap();
let view = "cluster";
let page = 0;
let isReadOnly = true;
let timer = 0;

/** @param {string} tag @param {string} className @param {...(Node | string)} children */
function element(tag, className, ...children) {
  const created = document.createElement(tag);
  created.className = className;
  created.append(...children);
  return created;
}

/** @param {string} id @param {string} text */
function setText(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
}

/** @param {unknown} error */
const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @param {string | object} request */
async function call(request) {
  const timeout = new AbortController();
  setTimeout(() => timeout.abort(), REQUEST_TIMEOUT_MILLIS);
  const response = await fetch("api", {
    method: "POST",
    headers: { Authorization: `Bearer ${sessionStorage.getItem("token")}` },
    body: JSON.stringify(request),
    signal: timeout.signal,
  }).catch(() => {
    throw new Error("This node does not reply. Your token also works on the console of another node.");
  });
  if (response.status === 401 || response.status === 429) sessionStorage.removeItem("token");
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

/** @param {keyof typeof ACTIONS} action @param {TableRow} row */
async function act(action, row) {
  const title = `${ACTIONS[action].title} ${row.cells[0]}`;
  if (!confirm(`${title}?\n\n${ACTIONS[action].warning}`)) return;
  setText("result", `${title}: in progress`);
  try {
    const { done, warning } = await call({ [action]: row.id });
    const progress = done ? "done" : "started; it is finished when the node has no sessions";
    setText("result", `${title}: ${progress}${warning ? `. ${warning}` : ""}`);
  } catch (error) {
    setText("result", `${title}: ${messageOf(error)}`);
  }
  schedule(0);
}

/**
 * @template T
 * @param {HTMLElement} parent @param {T[]} items @param {(item: T) => HTMLElement} build
 */
function showItems(parent, items, build) {
  const shown = [...parent.children].filter((child) => sources.has(child));
  shown.slice(items.length).forEach((child) => child.remove());
  items.forEach((item, index) => {
    const source = JSON.stringify([item, isReadOnly]);
    if (sources.get(shown[index]) === source) return;
    const built = build(item);
    sources.set(built, source);
    if (shown[index]) shown[index].replaceWith(built);
    else parent.append(built);
  });
}

/** @param {string} id @param {TableRow[]} rows */
function showTable(id, rows) {
  const labels = [...byId(id).querySelectorAll("th")].map((header) => header.textContent ?? "");
  /** @param {string} className @param {string} text */
  const note = (className, text) => {
    const cell = element("td", className, text);
    cell.setAttribute("colspan", String(labels.length));
    return element("tr", "", cell);
  };
  if (rows.length === 0) return showItems(byId(id), ["None"], (text) => element("tbody", "", note("quiet", text)));
  showItems(byId(id), rows, (row) => {
    const cells = row.cells.map((text) => element("td", "", text));
    cells.forEach((cell, index) => (cell.dataset.label = labels[index]));
    const action = row.action;
    if (action && !isReadOnly) {
      const button = element("button", "", ACTIONS[action].button);
      button.onclick = () => act(action, row);
      cells.push(element("td", "action", button));
    }
    return element("tbody", "", element("tr", "", ...cells), ...row.problems.map((text) => note("problem", text)));
  });
}

/** @param {Failover} failover */
function timeline(failover) {
  const steps = failover.steps.map(({ seconds, name, description }, index) => {
    const kind = name === "Taken over" || name === "Back" ? "served" : index === 0 ? "fault" : "";
    const time = seconds < 600 ? `${seconds.toFixed(1)} s` : `${Math.round(seconds / 60)} min`;
    return element("li", kind, element("time", "", time), element("p", "", element("b", "", name), ` ${description}`));
  });
  return element(
    "article",
    "",
    element("h3", "", `Node ${failover.node}`),
    element("p", "quiet", new Date(failover.started_at * 1000).toLocaleString()),
    element("ol", "steps", ...steps),
    element("p", "problem", failover.waits_for_clients ? "Handles of this node still wait for their clients." : ""),
  );
}

/**
 * Text between backticks is a command.
 * @param {string} id @param {string} text
 */
function showAdvice(id, text) {
  if (sources.get(byId(id)) === text) return;
  sources.set(byId(id), text);
  byId(id).replaceChildren(...text.split("`").map((part, index) => (index % 2 ? element("code", "", part) : part)));
}

/** @param {string} health @param {string} text */
function showHeadline(health, text) {
  byId("headline").dataset.health = health;
  showAdvice("headline", text);
}

/** @param {RequestRate[]} rates @param {Failover[]} failovers */
function showActivity(rates, failovers) {
  const peak = Math.max(0, ...rates.map(({ rate }) => rate));
  // A node that has started within the hour has less to show.
  const minutes = Math.min(Math.max(Math.ceil((rates[0]?.start_age ?? 0) / 60), 1), 60);
  /** @param {number} age */
  const x = (age) => GRAPH_SIZE * Math.max(1 - age / (minutes * 60), 0);
  /** @param {RequestRate} interval */
  const bar = ({ start_age, end_age, rate }) =>
    `M${x(start_age)} ${GRAPH_SIZE}v${(-GRAPH_SIZE * rate) / (peak || 1)}H${x(end_age)}V${GRAPH_SIZE}z`;
  byId("rates").setAttribute("d", rates.map(bar).join(""));
  const recent = failovers.filter(({ age }) => age <= minutes * 60);
  byId("marks").setAttribute("d", recent.map(({ age }) => `M${x(age)} 0V${GRAPH_SIZE}`).join(""));
  setText("span", `${minutes} min ago`);
  const rate = peak.toLocaleString("en", { maximumSignificantDigits: 3 });
  setText("peak", `Requests per second at the peak: ${rate}. Failovers (dashed): ${recent.length}`);
}

/** @param {Overview} overview */
function showOverview(overview) {
  isReadOnly = overview.read_only;
  document.title = `${overview.cluster}: ${overview.health}`;
  const notes = `${isReadOnly ? ", read-only" : ""}${overview.is_outdated ? "; this page may be out of date" : ""}`;
  setText("origin", `Cluster ${overview.cluster}, seen from node ${overview.node}${notes}`);
  showHeadline(overview.health, overview.headline);
  showAdvice("findings", overview.findings);
  setText("voters", overview.voters);
  showActivity(overview.activity, overview.failovers);
  showTable("nodes", overview.nodes);
  showTable("volumes", overview.volumes);
  showTable("addresses", overview.addresses);
  if (overview.failovers.length > 0) showItems(byId("failovers"), overview.failovers, timeline);
  else showItems(byId("failovers"), ["None since this node started"], (text) => element("p", "quiet", text));
}

/** @param {TablePage} list */
function showList(list) {
  page = list.page;
  showTable(view, list.rows);
  setText("count", `${list.total.toLocaleString("en")} in all, page ${page + 1} of ${list.pages}`);
  byId("previous").toggleAttribute("disabled", page === 0);
  byId("next").toggleAttribute("disabled", page + 1 === list.pages);
}

async function refresh() {
  const ownTimer = timer;
  if (sessionStorage.getItem("token") && !document.hidden) {
    try {
      showOverview(await call("overview"));
      const list = view === "cluster" ? null : await call({ [view]: { filter: filter.value, page } });
      // The user has asked for another view, page or filter meanwhile.
      if (ownTimer !== timer) return;
      if (list) showList(list);
      setText("error", "");
    } catch (error) {
      showHeadline("CRITICAL", "Not connected");
      setText("error", messageOf(error));
    }
  }
  byId("content").classList.toggle("stale", byId("error").textContent !== "");
  byId("content").hidden = !sessionStorage.getItem("token");
  byId("logon").hidden = !byId("content").hidden;
  if (ownTimer === timer) schedule(POLL_MILLIS);
}

/** @param {number} millis */
function schedule(millis) {
  clearTimeout(timer);
  timer = setTimeout(refresh, millis);
}

/** @param {number} number @param {number} [delayMillis] */
function turnTo(number, delayMillis = 0) {
  page = Math.max(number, 0);
  schedule(delayMillis);
}

async function recall() {
  await call("recall_delegations").catch((error) => setText("result", `The list may be incomplete: ${messageOf(error)}`));
  schedule(0);
}

function navigate() {
  view = LISTS.find((name) => location.hash === `#/${name}`) ?? "cluster";
  for (const id of ["cluster", ...LISTS]) byId(id).hidden = id !== view;
  for (const link of document.links) link.ariaCurrent = link.hash === `#/${view}` ? "page" : null;
  byId("list").hidden = view === "cluster";
  byId("recall").hidden = view !== "files";
  filter.value = "";
  setText("result", "");
  turnTo(0);
  if (view === "files" && sessionStorage.getItem("token")) recall();
}

byId("logon").onsubmit = (event) => {
  event.preventDefault();
  sessionStorage.setItem("token", tokenField.value.trim());
  tokenField.value = "";
  navigate();
};
byId("logoff").onclick = () => {
  sessionStorage.removeItem("token");
  location.reload();
};
byId("previous").onclick = () => turnTo(page - 1);
byId("next").onclick = () => turnTo(page + 1);
byId("recall").onclick = recall;
filter.oninput = () => turnTo(0, TYPING_PAUSE_MILLIS);
window.onhashchange = navigate;
navigate();
