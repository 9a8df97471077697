// What the console says about stuck tickets.
//
// The server knows that requests have failed behind a ticket, but not whether they still do, or
// whether its holder is alive.

import { h } from "./dom.js";
import { count, heldFor, plural } from "./format.js";
import { ACTION_COLUMN, canEnd, clientName, endButton, isSemaphore, keyHash, keyLink, sharersTag, table } from "./parts.js";

const COLUMNS = [
  { title: "Key", kind: "main" },
  { title: "Held by", kind: "who" },
  { title: "Token", kind: "address" },
  { title: "Held for", kind: "number" },
];
const ADVICE = "If a holder hangs, stop its program, or end its ticket. If the key is meant to be held for so long, add it to --long-held-keys.";
const STAYS_STUCK = "A ticket counts as stuck even after the requests have stopped.";

export const STUCK_HOLDER = `Requests have failed behind this holder. ${STAYS_STUCK} ${ADVICE}`;
export const STUCK_SEMAPHORE = `Requests have failed behind these holders, and the server can't tell which of them hangs. Compare how long each has held the key. ${ADVICE}`;

function holderCells(server, { key, ticket, ...row }) {
  const sharers = ticket.limit !== 1 && sharersTag(row);
  return [keyLink(key), [clientName(ticket), sharers], h("code", {}, ticket.token), heldFor(server, ticket), endButton("releaseStuck", ticket)];
}

function semaphoreCells({ key, holder_count }) {
  return [keyLink(key), ["This key is shared. ", h("a", { class: "inline", href: keyHash(key) }, `All ${plural(holder_count, "holder")}`)], null, null, null];
}

export function stuckTickets(server) {
  const { stuck, stuck_tickets: total } = server;
  const rows = stuck.filter((row, at) => !isSemaphore(row) || stuck.findIndex(({ key }) => key === row.key) === at);
  const columns = canEnd(server) ? [...COLUMNS, ACTION_COLUMN] : COLUMNS;
  return h("section", { class: "card list" },
    h("div", { class: "head" }, h("h2", {}, "Stuck tickets"), total > stuck.length && h("span", { class: "dim" }, `the oldest ${count(stuck.length)} of ${count(total)}`)),
    table("Stuck tickets", columns, rows.map((row) => ({
      key: row.ticket.token,
      cells: (isSemaphore(row) ? semaphoreCells(row) : holderCells(server, row)).slice(0, columns.length),
    }))),
    h("p", { class: "foot" }, `Requests have failed behind these tickets. ${STAYS_STUCK} ${ADVICE}`,
      server.actions_off && server.knows_clients && ` To end tickets here, ${server.actions_off}.`));
}
