// Chooses the view, and refreshes it every two seconds.

import * as actions from "./actions.js";
import { h, update } from "./dom.js";
import { duration, readable } from "./format.js";
import { keyHash } from "./parts.js";
import { Refused, query, setToken } from "./server.js";
import * as views from "./views.js";

const REFRESH_MS = 2000;
const MESSAGE_MS = 8000;
const SEARCH = "#/keys?";
const LOOPBACK = /^(localhost|127\..*|\[::1\])$/;
const $ = (id) => document.getElementById(id);

let server = null;
let data = null;
// For each list, the pages up to the current one. A key's holders are the only second list in a view.
const firstPages = () => ({ main: [{ after: "", passed: 0 }], holders: [{ after: "", passed: 0 }] });
const currentPages = () => ({ main: pages.main.at(-1), holders: pages.holders.at(-1) });
// The browser's history keeps the reader's place in each view.
let pages = history.state?.pages ?? firstPages();
// Scrolls to the reader's place, once the next data is drawn.
let scrollToPlace = null;
let shown = null;
// The route whose data is on the page, if any.
let drawn = null;
let run = 0;
let timer = 0;
let answeredAt = 0;
let problem = "";
let message = null;
let messageTimer = 0;
let hasToken = false;

// Some programs decode links or cut them off, and people type them. A key can then be as it is.
function decoded(name) {
  try {
    return decodeURIComponent(name);
  } catch {
    return name;
  }
}

const searched = () => $("text").value.trim();
const search = (after) => query("keys", { text: searched(), client: searched(), after });

function route() {
  if (location.hash.startsWith(SEARCH)) return { view: "keys", text: new URLSearchParams(location.hash.slice(SEARCH.length)).get("text") };
  const [, view, ...names] = location.hash.split("/");
  const name = names.join("/");
  if (view === "keys" && name) return { view: "key", key: decoded(name) };
  return { view: ["keys", "cluster"].includes(view) ? view : "overview" };
}

async function load({ view, key }) {
  const { main: { after }, holders } = currentPages();
  if (view === "overview") return query("keys");
  if (view === "keys") return search(after);
  return view === "key" ? query("key", { key, after: after || 0, holders_after: holders.after || 0 }) : {};
}

async function refresh() {
  clearTimeout(timer);
  const mine = ++run;
  const to = route();
  try {
    const [status, found] = await Promise.all([query("overview"), load(to)]);
    if (mine !== run) return;
    [server, data, shown, answeredAt] = [status, found, currentPages(), Date.now()];
    draw(to);
    scrollToPlace?.();
    scrollToPlace = null;
  } catch (error) {
    if (mine !== run) return;
    fail(error);
    // Until someone enters the token, the server would only deny and log further requests.
    if (error.status === 401) return;
  }
  timer = setTimeout(refresh, document.hidden ? 5 * REFRESH_MS : REFRESH_MS);
}

function draw(to) {
  $("token-form").hidden = true;
  $("search").hidden = to.view !== "keys";
  const content = {
    overview: () => views.overview(server, data),
    keys: () => views.keys(server, data, searched()),
    key: () => views.key(server, data, shown.main.passed, shown.holders.passed),
    cluster: () => views.cluster(server),
  }[to.view]();
  update($("view"), content);
  actions.updateDrain(server);
  drawn = to;
  const { node, mode } = server;
  document.querySelector("[data-view=cluster]").textContent = mode === "cluster" ? "Cluster" : "Server";
  markPlace(to, to.view === "key" && readable(data.key));
  $("node").textContent = mode === "cluster" ? `node ${node.slot}, ${node.leader_slot === node.slot ? "leader" : node.role}` : `${mode} mode`;
  notify("");
}

// Marks the view in the navigation and in the page's title.
function markPlace({ view }, title) {
  const here = document.querySelector(`[data-view=${view === "key" ? "keys" : view}]`);
  document.querySelector("[aria-current]")?.removeAttribute("aria-current");
  here.setAttribute("aria-current", "page");
  document.title = `${title || here.textContent} · Ticketing`;
}

function clearView() {
  drawn = null;
  $("search").hidden = true;
  update($("view"));
}

// Says why there is no new data. Dims what may be out of date, and removes what belongs to another address.
function fail(error) {
  const isRefused = error instanceof Refused;
  if (isRefused && error.status === 401) {
    $("token-form").hidden = false;
    clearView();
    notify(hasToken ? "This token is wrong." : "");
    return;
  }
  const to = route();
  if (drawn?.view !== to.view || drawn.key !== to.key) {
    clearView();
    markPlace(to);
  }
  const age = drawn !== null && ` What you see is ${duration((Date.now() - answeredAt) / 1000)} old.`;
  notify(isRefused ? error.message : "The server doesn't answer.", age);
}

// `age` says how old the data on the page is, if it is out of date.
function notify(text, age = false) {
  problem = text && { text, age };
  document.body.classList.toggle("stale", Boolean(age));
  drawNotices();
}

function drawNotices() {
  const isPartial = server && !server.knows_clients && !problem;
  update($("notices"),
    // Screen readers don't read out the age again each time that it changes.
    problem && h("p", { class: "notice bad" }, problem.text, problem.age && h("span", { "aria-live": "off" }, problem.age)),
    // The other views say it in their heading. Screen readers don't repeat it as the time runs down.
    !problem && server?.grants_paused && route().view.startsWith("key") && h("p", { class: "notice bad", "aria-live": "off" }, server.grants_paused.text),
    message && h("p", { class: `notice ${message.kind}` }, message.text),
    isPartial && h("p", { class: "notice" }, partial(server.node)));
}

function partial({ leader_slot: leader, leader_console: announced, members }) {
  if (leader === null) return "No leader is known. Names and connections of clients are missing here, and tickets may be out of date.";
  const text = `This node follows node ${leader}. Only the leader knows the names and connections of clients, and can end tickets.`;
  if (!announced) return `${text} It has announced no console.`;
  const link = (url) => h("a", { href: url + location.hash }, url);
  const { hostname, port } = new URL(announced);
  const isRemote = !LOOPBACK.test(hostname);
  if (LOOPBACK.test(location.hostname)) {
    if (!isRemote) return [`${text} On its own machine, its console is at `, link(announced), "."];
    // This page probably came through a tunnel. A link would lead out of it, and the token would travel in clear.
    return `${text} To see its console, open a tunnel to port ${port || 80} of ${hostname}.`;
  }
  if (isRemote && location.protocol === "http:") return [`${text} Its console is at `, link(announced), "."];
  // This page came through a proxy, and the leader's machine probably has one on the same port.
  const { address } = members.find((member) => member.slot === leader);
  const host = address.slice(0, address.lastIndexOf(":"));
  return [`${text} Its console is usually at `, link(`${location.protocol}//${host}${location.port && `:${location.port}`}/`), "."];
}

// Shows news of an action. `kind` is "good", "bad" or "pending". The last stays until it is replaced.
function show(text, kind) {
  message = { text, kind };
  clearTimeout(messageTimer);
  if (kind !== "pending") {
    messageTimer = setTimeout(() => {
      message = null;
    }, MESSAGE_MS);
  }
  drawNotices();
  refresh();
}

function rememberPlace() {
  history.replaceState({ pages, scrollY }, "");
}

function scrollToFirstRow(card) {
  card.scrollIntoView();
  card.querySelector("table")?.focus({ preventScroll: true });
}

function nextPage(list) {
  const [after, items] = list === "holders" ? [data.holders_after, data.holders] : [data.after, data.queue ?? data.keys];
  pages[list].push({ after, passed: shown[list].passed + items.length });
}

const HANDLERS = {
  previous: ({ list }) => pages[list].pop(),
  next: ({ list }) => nextPage(list),
  release({ token }) {
    const ticket = token ? data.holders.find((holder) => holder.token === token) : data.ticket;
    actions.confirm(actions.release(data, ticket, !shown.main.passed), show);
  },
  releaseStuck({ token }) {
    const row = server.stuck.find(({ ticket }) => ticket.token === token);
    actions.confirm(actions.release(row, row.ticket, false), show);
  },
  transfer: () => actions.confirm(actions.transfer(server), show),
  drain: () => actions.confirm(actions.drain(server), show),
};

$("view").addEventListener("click", (event) => {
  const { do: name, token } = event.target.closest("[data-do]")?.dataset ?? {};
  if (!name) return;
  const list = event.target.closest("[data-list]")?.dataset.list;
  // Until the next page arrives, the buttons still belong to the old one.
  if (list && shown[list] !== pages[list].at(-1)) return;
  HANDLERS[name]({ list, token });
  if (!list) return;
  rememberPlace();
  const card = event.target.closest(".card");
  scrollToPlace = () => scrollToFirstRow(card);
  refresh();
});
document.addEventListener("click", (event) => {
  if (event.target.closest("a")) rememberPlace();
});
$("text").addEventListener("input", () => {
  pages = firstPages();
  scrollToPlace = null;
  history.replaceState(null, "", searched() ? SEARCH + new URLSearchParams({ text: searched() }) : "#/keys");
  // An answer that is still on its way belongs to the old text.
  run += 1;
  clearTimeout(timer);
  timer = setTimeout(refresh, 200);
});
$("text").addEventListener("keydown", async (event) => {
  // With an input method, as for Japanese, Enter only ends the word.
  if (event.key !== "Enter" || event.isComposing || !searched()) return;
  try {
    const { keys, exact } = await search("");
    if (exact || keys.length === 1) location.hash = keyHash(keys[0].key);
  } catch (error) {
    fail(error);
  }
});
$("token-form").addEventListener("submit", (event) => {
  event.preventDefault();
  setToken($("token").value);
  hasToken = true;
  refresh();
});
document.querySelector(".skip").addEventListener("click", (event) => {
  // The address names the view, so it has to stay as it is.
  event.preventDefault();
  $("main").focus();
});
addEventListener("hashchange", () => {
  const place = history.state ?? { pages: firstPages(), scrollY: 0 };
  pages = place.pages;
  scrollToPlace = () => scrollTo(0, place.scrollY);
  $("text").value = route().text ?? "";
  $("main").focus({ preventScroll: true });
  refresh();
});
document.addEventListener("visibilitychange", () => document.hidden || refresh());
$("text").value = route().text ?? "";
refresh();
