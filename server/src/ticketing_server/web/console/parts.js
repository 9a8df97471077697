// The parts that several views share.

import { h } from "./dom.js";
import { NONE, client, count, duration, heldFor, lowerBound, plural, readable } from "./format.js";

export const keyHash = (key) => `#/keys/${encodeURIComponent(readable(key))}`;

export function keyLink(key) {
  return h("a", { class: "key", dir: "ltr", href: keyHash(key) }, readable(key));
}

// A client's name with its language beside it. Says "disconnected" only if the server knows it.
export function clientName(item) {
  const { name, language } = client(item);
  return h("span", { class: "client", title: item.peer ? `${item.peer}, client ${item.client}` : `client ${item.client}` },
    h("bdi", { class: "name" }, name),
    language && h("span", { class: "tag" }, language),
    item.connected === false && h("span", { class: "tag bad" }, "disconnected"));
}

export const stuckTag = (isStuck) => isStuck && h("span", { class: "tag bad" }, "stuck");
export const longHeldTag = ({ long_held }) => long_held && h("span", { class: "tag" }, "long-held");

// The server marks one of a semaphore's tickets as stuck, which may be the only healthy one. So the
// console marks the key instead. A writer needs every reader to leave, so a marked reader is to blame.
export const isSemaphore = ({ holder_count, shared }) => holder_count > 1 && !shared;

export function isStuckSemaphore(server, row) {
  const tickets = [row.ticket, ...(row.holders ?? [])];
  return isSemaphore(row) && (tickets.some(({ stuck }) => stuck) || server.stuck.some(({ key }) => key === row.key));
}

export const canEnd = (server) => !server.actions_off && server.knows_clients;
export const endButton = (action, { token }) => h("button", { class: "danger", "data-do": action, "data-token": token, "aria-label": `End ticket ${token}` }, "End ticket …");
export const ACTION_COLUMN = { title: "Action", kind: "action" };

// A table that becomes a list of cards on narrow screens. Columns are { title, kind }, and rows are
// { key, cells }. The roles are written out, because browsers drop them when CSS changes the layout.
export function table(label, columns, rows) {
  return h("table", { role: "table", "aria-label": label, tabindex: -1 },
    h("thead", { role: "rowgroup" }, h("tr", { role: "row" },
      columns.map(({ title, kind }) => h("th", { role: "columnheader", scope: "col", class: kind }, title)))),
    h("tbody", { role: "rowgroup" }, rows.map(({ key, cells }) => h("tr", { role: "row", "data-key": key },
      cells.map((cell, place) => h("td", { role: "cell", class: columns[place].kind, "data-title": columns[place].title }, cell))))));
}

const KEY_COLUMNS = [
  { title: "Key", kind: "main" },
  { title: "Held by", kind: "who" },
  { title: "Held for", kind: "number held" },
  { title: "Lease left", kind: "number wide" },
  { title: "Waiters", kind: "number waiters" },
  { title: "Oldest wait", kind: "number wide" },
];

// Says how many hold a shared key. `limit` is the smallest among them.
export function sharers({ holder_count, limit, shared }) {
  return shared ? plural(holder_count, "reader") : `${count(holder_count)} of at most ${count(limit)}`;
}

export const sharersTag = (row) => h("span", { class: "tag shared" }, sharers(row));

function keyCells(server, row) {
  const { key, ticket, waiters, waited_s } = row;
  return [
    [keyLink(key), longHeldTag(row), stuckTag(isStuckSemaphore(server, row))],
    ticket ? [clientName(ticket), stuckTag(ticket.stuck && !isSemaphore(row)), ticket.limit !== 1 && sharersTag(row)] : h("span", { class: "dim" }, server.grants_paused ? "unknown: grants are paused" : "nobody"),
    ticket ? heldFor(server, ticket) : NONE,
    ticket ? duration(ticket.left_s) : NONE,
    h("span", { class: waiters && !row.long_held ? "waiting" : "dim" }, count(waiters)),
    waited_s === null ? NONE : `≥ ${lowerBound(waited_s)}`,
  ];
}

export function keyTable(server, label, keys) {
  return table(label, KEY_COLUMNS, keys.map((row) => ({ key: row.key, cells: keyCells(server, row) })));
}

export function empty(title, text) {
  return h("div", { class: "empty" }, h("p", { class: "strong" }, title), h("p", { class: "dim" }, text));
}

export function facts(pairs) {
  return h("dl", { class: "facts" }, pairs.filter(Boolean).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));
}

// Buttons to the pages before and after this one. `passed` is the number of items before this page.
// `list` names the list that the buttons turn.
export function pager({ passed, shown, total, noun, hasMore, list = "main" }) {
  if (!passed && !hasMore) return null;
  const range = shown ? `${count(passed + 1)}–${count(passed + shown)} of ${count(total)} ${noun}` : `no more ${noun}`;
  return h("div", { class: "pager", role: "group", "aria-label": `Pages of ${noun}`, "data-list": list },
    h("button", { "data-do": "previous", disabled: !passed }, "Previous"),
    h("span", {}, range),
    h("button", { "data-do": "next", disabled: !hasMore }, "Next"));
}
