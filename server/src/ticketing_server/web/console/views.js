// The views. Each function turns the server's data into elements, and keeps no state.

import { chart } from "./chart.js";
import { h } from "./dom.js";
import { NONE, bucket, client, count, duration, heldFor, lowerBound, percentile99, plural, readable, sharing } from "./format.js";
import {
  ACTION_COLUMN, canEnd, clientName, empty, endButton, facts, isSemaphore, isStuckSemaphore, keyLink, keyTable, pager, sharers,
  stuckTag, table,
} from "./parts.js";
import { STUCK_HOLDER, STUCK_SEMAPHORE, stuckTickets } from "./stuck.js";

const last = (values) => values.at(-1) ?? null;

// `marks` names the lines of the chart that show the value and the text below it.
function figure(title, value, unit, more, drawing, marks = []) {
  const [first, second] = marks.map((kind) => h("i", { class: `mark ${kind}` }));
  return h("section", { class: "card figure" },
    h("h2", {}, title),
    h("p", { class: "value" }, value, " ", h("small", {}, first, unit)),
    h("p", { class: "dim more" }, second, more),
    drawing);
}

// The server knows only the bucket of each percentile, so the lines show the buckets' upper bounds.
// A waiter's time starts anew when it reconnects, so these are no bounds for its whole wait.
function waits({ wait_p50_s: medians, wait_p99_s: slowest, interval_s }) {
  const line = (buckets, kind) => ({ values: buckets.map((bounds) => bounds && (bounds[1] ?? bounds[0])), kind });
  const unbounded = slowest.find((bounds) => bounds?.[1] === null);
  const highest = (top) => bucket(unbounded ?? [0, top]);
  const title = ["Wait for a key ", h("small", {}, "since the last reconnection")];
  return figure(title, bucket(last(medians)), "median", last(slowest) ? percentile99(last(slowest)) : "no waiter granted lately",
    chart([line(slowest, "main"), line(medians, "second")], "Wait for a key since the last reconnection, 99th percentile", highest, interval_s), ["second", "main"]);
}

// The server remembers lists of keys that take it long to make.
const asOf = (age_s) => age_s > 2 && `, as of ${duration(age_s)} ago`;

function ticketsNote({ knows_clients, connections, held_keys, shared_tickets }) {
  const shared = shared_tickets > 0 && `${count(shared_tickets)} shared`;
  if (!knows_clients) return shared || `for ${plural(held_keys, "key")}`;
  return [shared && `${shared}, `, `${plural(connections, "client")} connected`];
}

const CONTENDED_COLUMNS = [
  { title: "Key", kind: "main" },
  { title: "Total wait", kind: "number" },
  { title: "Waits", kind: "number" },
  { title: "Gave up", kind: "number" },
];

function contended(keys) {
  return h("section", { class: "card list" },
    h("div", { class: "head" }, h("h2", {}, "Contended keys"), h("span", { class: "dim" }, "in about the last minute")),
    table("Contended keys", CONTENDED_COLUMNS, keys.map(({ key, total_wait_s, waits, gave_up }) => ({
      key,
      cells: [keyLink(key), duration(total_wait_s), count(waits), h("span", { class: gave_up ? "waiting" : "dim" }, count(gave_up))],
    }))));
}

function headline(server) {
  return [h("h1", { class: `health ${server.health.level}` }, server.health.text), server.stuck.length > 0 && stuckTickets(server)];
}

export function overview(server, { keys, age_s }) {
  const { history } = server;
  const queued = keys.filter((row) => row.waiters).slice(0, 8);
  const [oldest] = server.oldest_waiter ? [server.oldest_waiter] : [];
  return [
    headline(server),
    h("div", { class: "figures" },
      figure("Requests", count(last(history.requests_per_s)), "per second", `${count(last(history.grants_per_s))} grants per second`,
        chart([{ values: history.requests_per_s, kind: "main" }, { values: history.grants_per_s, kind: "second" }], "Requests per second", count, history.interval_s), ["main", "second"]),
      waits(history),
      figure("Tickets", count(server.tickets), "held", ticketsNote(server),
        chart([{ values: history.tickets, kind: "main" }], "Held tickets", count, history.interval_s)),
      figure("Waiters", count(server.waiters), "in queues", `longest queue: ${count(server.longest_queue)}`,
        chart([{ values: history.waiters, kind: "main" }], "Waiters", count, history.interval_s))),
    h("section", { class: "card list" },
      h("div", { class: "head" }, h("h2", {}, "Longest queues", asOf(age_s)), h("a", { href: "#/keys" }, "All keys")),
      queued.length ? keyTable(server, "Longest queues", queued) : empty("Nobody is waiting", "As soon as clients wait for a key, you can see here who holds it."),
      oldest && h("p", { class: "foot" }, "Longest wait, apart from long-held keys: ", h("strong", { dir: "auto" }, client(oldest).name), ` has been waiting for at least ${lowerBound(oldest.waited_s)} for `, keyLink(oldest.keys[0]))),
    server.contended_keys.length > 0 && contended(server.contended_keys),
  ];
}

function noKeys(matching, text) {
  if (matching) return empty("No keys are left on this page", "The keys in use are on the previous pages.");
  if (text) return empty("No key matches", "The search looks for this text in keys and in the names of connected clients, and distinguishes upper and lower case.");
  return empty("No keys are in use", "A key appears here while a client holds it or waits for it.");
}

export function keys(server, data, text) {
  const { keys: rows, matching, passed, after, age_s } = data;
  return [
    // Screen readers read out only how many keys a search has found. The rest changes all the time.
    h("p", { class: "dim count" }, h("span", { role: "status" }, text && `${plural(matching, "key")} with “${text}” in the key or in a client's name`),
      !text && `${plural(matching, "key")}, longest queues first`, asOf(age_s)),
    h("section", { class: "card list" },
      rows.length ? keyTable(server, "Keys", rows) : noKeys(matching, text),
      pager({ passed, shown: rows.length, total: matching, noun: "keys", hasMore: after !== null })),
  ];
}

const QUEUE_COLUMNS = [
  { title: "Place", kind: "place" },
  { title: "Client", kind: "main" },
  { title: "Waiting for", kind: "number" },
  { title: "Gives up in", kind: "number wide" },
];
const AWAY = { held_back: "not reconnected yet", detached: "disconnected, keeps its place" };

function holder(server, { key, ticket, waiters }) {
  if (!ticket && server.grants_paused) {
    return h("section", { class: "card holder" },
      empty("Grants are paused", `An earlier holder may still use this key. It can be granted in ${duration(server.grants_paused.left_s)}.`));
  }
  if (!ticket) {
    return h("section", { class: "card holder" }, waiters
      ? empty("Nobody holds this key", "It goes to the first waiter that can take it.")
      : empty("This key is free", "Nobody holds it, and nobody waits for it."));
  }
  const others = ticket.keys.filter((other) => other !== key);
  return h("section", { class: "card holder" },
    h("div", { class: "head" },
      h("div", {}, h("h2", {}, "Held by"), h("p", { class: "value" }, clientName(ticket), stuckTag(ticket.stuck))),
      canEnd(server) && h("button", { class: "danger", "data-do": "release" }, "End ticket …")),
    facts([
      ["Held for", heldFor(server, ticket)],
      ["Lease left", duration(ticket.left_s)],
      ["Waiters", count(waiters)],
      ticket.peer && ["Address", ticket.peer],
      ["Token", h("code", {}, ticket.token)],
      others.length && ["Held together with", others.map((other) => [keyLink(other), " "])],
    ]),
    ticket.stuck && h("p", { class: "hint" }, STUCK_HOLDER),
    ticket.connected === false && h("p", { class: "hint" }, `The client isn't connected. If it doesn't return, the key is free in ${duration(ticket.left_s)}.`),
    server.actions_off && server.knows_clients && h("p", { class: "hint" }, `To end tickets here, ${server.actions_off}.`));
}

const HOLDER_COLUMNS = [
  { title: "Client", kind: "main" },
  { title: "Token", kind: "address" },
  { title: "Held for", kind: "number" },
  { title: "Lease left", kind: "number" },
];

function holders(server, data, passed) {
  const isStuck = isStuckSemaphore(server, data);
  return h("section", { class: "card list holders" },
    h("div", { class: "head" }, h("h2", {}, `Held by ${sharers(data)}`, stuckTag(isStuck)), h("span", { class: "dim" }, "oldest first")),
    table("Holders, oldest first", [...HOLDER_COLUMNS, ...(canEnd(server) ? [ACTION_COLUMN] : [])], data.holders.map((ticket) => ({
      key: ticket.token,
      cells: [
        [clientName(ticket), stuckTag(ticket.stuck && !isSemaphore(data)), h("span", { class: "tag shared" }, sharing(ticket))],
        h("code", {}, ticket.token),
        heldFor(server, ticket),
        duration(ticket.left_s),
        ...(canEnd(server) ? [endButton("release", ticket)] : []),
      ],
    }))),
    pager({ passed, shown: data.holders.length, total: data.holder_count, noun: "holders", hasMore: data.holders_after !== null, list: "holders" }),
    isStuck && h("p", { class: "foot" }, STUCK_SEMAPHORE),
    server.actions_off && server.knows_clients && h("p", { class: "foot" }, `To end tickets here, ${server.actions_off}.`));
}

export function key(server, data, passed, holdersPassed) {
  const { queue, waiters, after, ticket } = data;
  const isShared = ticket !== null && ticket.limit !== 1;
  const hasLimits = isShared || queue.some((waiter) => waiter.limit !== 1);
  return [
    h("nav", { "aria-label": "Breadcrumb", class: "crumbs" }, h("a", { href: "#/keys" }, "Keys"), " / "),
    h("h1", { class: "key" }, readable(data.key)),
    data.long_held && h("p", { class: "dim" }, "This key matches --long-held-keys, so long holds and waits are expected, as in an election. They fire no alert."),
    isShared ? holders(server, data, holdersPassed) : holder(server, data),
    (queue.length || passed > 0) && h("section", { class: "card list" },
      h("div", { class: "head" }, h("h2", {}, `Queue of ${plural(waiters, "waiter")}`), h("span", { class: "dim" }, "next first")),
      table("Queue, next waiter first", QUEUE_COLUMNS, queue.map((waiter, place) => ({
        key: `${waiter.client}-${passed + place}`,
        cells: [
          count(passed + place + 1),
          [clientName(waiter), hasLimits && h("span", { class: "tag shared" }, sharing(waiter)), AWAY[waiter.state] && h("span", { class: "tag bad" }, AWAY[waiter.state]), waiter.keys.length > 1 && h("span", { class: "dim" }, ` needs ${waiter.keys.length} keys`)],
          `≥ ${lowerBound(waiter.waited_s)}`,
          waiter.left_s === null ? "never" : duration(waiter.left_s),
        ],
      }))),
      pager({ passed, shown: queue.length, total: waiters, noun: "waiters", hasMore: after !== null })),
  ];
}

const NODE_COLUMNS = [
  { title: "Node", kind: "main" },
  { title: "Role", kind: "who" },
  { title: "Connection", kind: "state" },
  { title: "Address for clients", kind: "address" },
  { title: "Behind the leader", kind: "state number" },
];

function nodes({ node }) {
  const role = (member) => {
    if (member.slot === node.leader_slot && member.kind === "voter") return h("span", { class: "tag good" }, "leader");
    return { voter: "follower", learner: "joining", vacant: "vacant" }[member.kind];
  };
  const lag = (member) => {
    if (member.slot === node.leader_slot) return NONE;
    if (member.lag !== null) return plural(member.lag, "entry", "entries");
    return h("span", { class: "dim" }, node.role === "leader" ? "unknown" : "known to the leader");
  };
  return table("Nodes", NODE_COLUMNS, node.members.map((member) => ({
    key: `${member.slot}-${member.kind}`,
    cells: [
      [`Node ${member.slot}`, member.slot === node.slot && h("span", { class: "tag" }, "this node"),
        member.blocks_upgrade && h("span", { class: "tag bad" }, "holds the upgrade back")],
      role(member),
      member.up ? "connected" : h("span", { class: "tag bad" }, "not connected"),
      h("code", {}, member.address || NONE),
      lag(member),
    ],
  })));
}

export function cluster(server) {
  const { node, mode } = server;
  const isCluster = mode === "cluster";
  const canAct = !server.actions_off;
  return [
    headline(server),
    isCluster && h("section", { class: "card list" }, h("div", { class: "head" }, h("h2", {}, "Nodes"),
      canAct && node.leader_slot === node.slot && h("button", { "data-do": "transfer" }, "Transfer leadership …")), nodes(server)),
    h("section", { class: "card" },
      h("div", { class: "head" }, h("h2", {}, isCluster ? `This node (node ${node.slot})` : "This server"),
        canAct && h("button", { class: "danger", "data-do": "drain" }, "Shut down …")),
      facts([
        ["Version", server.version],
        ["Table version", count(server.table_version)],
        ["Mode", { memory: "memory: a restart forgets all tickets", durable: "durable: tickets are on disk", cluster: "cluster" }[mode]],
        ["Running for", duration(server.uptime_s)],
        ["Longest delay of a timer", duration(server.loop_lag_s)],
        node && ["Time to sync the disk", server.sync_p99_s === null ? "nothing written yet" : percentile99(server.sync_p99_s)],
        isCluster && ["Term", count(node.term)],
        node && ["Log entries applied", `${count(node.applied)} of ${count(node.commit)}`],
        isCluster && ["Cluster", h("code", {}, node.cluster_id || "none yet")],
      ]),
      !canAct && h("p", { class: "hint" }, `To shut the server down or transfer leadership here, ${server.actions_off}.`)),
  ];
}
