//! Renders `/status` as JSON. Tokens and ids are
//! strings, because JavaScript can't represent such large numbers exactly.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write;

use ring::digest::{digest, SHA256};
use ticketing_node::cluster::status::MemberStatus;
use ticketing_node::dispatcher::Mode;
use ticketing_node::fields::hex;
use ticketing_node::json::{Json, Object, Raw};
use ticketing_node::SECOND;
use ticketing_table::constants_gen::HOLDER_LIMIT_SHARED;
use ticketing_table::counts::ENDS;
use ticketing_table::table::{Table, MS};

use crate::admin::answers;
use crate::admin::messages_gen::{Ticket, Waiter, WaiterState};
use crate::backend::{Backend, NodeReport, Pause};
use crate::VERSION;

/// The most tickets that the page lists, and the most waiters.
const ITEMS_MAX: usize = 500;
/// Each list ends at this size, because every visitor gets a copy of the page. Only large sets
/// reach it.
const LIST_BYTES_MAX: usize = 1 << 20;

/// Return the page without its last line ending. Only the search for the longest queue grows with
/// the table.
pub fn page(core: &impl Backend, uptime_ns: u64, loop_lag_ns: u64, now: u64) -> Object {
    let table = core.view().table();
    let (tickets, waiters) = overview(table);
    let tickets = fitting(
        tickets
            .into_iter()
            .map(|number| ticket(&answers::ticket(core, number, now), core.knows_clients())),
    );
    let waiters = fitting(
        waiters
            .into_iter()
            .map(|number| waiter(&answers::waiter(core, number, now))),
    );
    let are_all_listed =
        (tickets.len(), waiters.len()) == (table.tickets.len(), table.waiters.len());
    let longest_queue = table
        .queues
        .iter()
        .map(|(_, queue)| queue.len())
        .max()
        .unwrap_or(0);
    summary(core, longest_queue, uptime_ns, loop_lag_ns, now)
        .with("tickets_listed", tickets)
        .with("waiters_listed", waiters)
        .with("all_listed", are_all_listed)
}

/// Return the fields that the console shows too.
pub fn summary(
    core: &impl Backend,
    longest_queue: usize,
    uptime_ns: u64,
    loop_lag_ns: u64,
    now: u64,
) -> Object {
    let dispatcher = core.view();
    let table = core.view().table();
    let pause = core.pause(now);
    let node = core.report(now);
    let mode = node.as_ref().map_or("memory", |node| {
        if node.is_in_cluster {
            "cluster"
        } else {
            "durable"
        }
    });
    let totals = dispatcher.mode.totals();
    let mut languages = BTreeMap::new();
    for (&(_, _, language), count) in dispatcher
        .counters
        .welcomed
        .iter()
        .filter(|(_, &count)| count > 0)
    {
        *languages.entry(language).or_insert(0) += count;
    }
    let oldest_ns = table
        .waiters
        .get(table.line.first)
        .map(|waiter| waiter.arrived_ns);
    let oldest_age_ns =
        oldest_ns.map_or(0, |ns| dispatcher.mode.table_time(now).saturating_sub(ns));
    Object::new()
        .with("version", VERSION)
        .with("engine", "ticketingd")
        .with("mode", mode)
        .with("table_version", table.version)
        .with_all(node.map(|node| ("node", node_fields(&node, &pause))))
        .with("draining", dispatcher.is_draining)
        .with("not_ready", core.not_ready(now))
        .with("grants_paused", (pause.left_ns > 0).then(|| paused(&pause)))
        .with(
            "loop_lag_s",
            Raw(format!("{:.6}", loop_lag_ns as f64 / 1e9)),
        )
        .with("tickets", table.tickets.len())
        .with("held_keys", table.held_keys)
        .with("shared_tickets", table.sharing.tickets)
        .with("waiters", table.waiters.len())
        .with("waiters_held_back", table.held_back)
        .with("waiters_detached", table.detached)
        .with("longest_queue", longest_queue)
        .with("oldest_waiter_age_s", seconds(oldest_age_ns / MS))
        .with("connections", languages.values().sum::<u64>())
        .with("connections_by_language", Object::new().with_all(languages))
        .with("handshakes", dispatcher.handshakes.len())
        .with("grants_total", totals.grants)
        .with("requests_total", totals.requests())
        .with(
            "tickets_ended_total",
            Object::new().with_all(ENDS.into_iter().zip(totals.ended)),
        )
        .with("uptime_s", seconds(uptime_ns / MS))
}

/// Return the numbers of some tickets and of the oldest waiters. The tickets that block those
/// waiters come first.
fn overview(table: &Table) -> (Vec<u32>, Vec<u32>) {
    let is_waiter = |&number: &u32| table.waiters.get(number).is_some();
    let next = |&number: &u32| Some(table.waiters[number].after).filter(is_waiter);
    let waiters = Vec::from_iter(
        std::iter::successors(Some(table.line.first).filter(is_waiter), next).take(ITEMS_MAX),
    );
    let mut wanted = Vec::from_iter(
        waiters
            .iter()
            .flat_map(|&number| table.waiters[number].keys.cells())
            .copied(),
    );
    wanted.retain(is_first_seen());
    let holders = |count| {
        wanted
            .iter()
            .flat_map(move |&cell| table.holders_of(cell, 0).1.take(count))
    };
    let mut others = Vec::from_iter(
        table
            .tickets
            .iter()
            .map(|(number, _)| number)
            .take(ITEMS_MAX),
    );
    others.sort_by_key(|&number| table.tickets[number].token);
    let tickets = holders(1)
        .chain(holders(ITEMS_MAX))
        .chain(others)
        .filter(is_first_seen());
    (tickets.take(ITEMS_MAX).collect(), waiters)
}

fn is_first_seen() -> impl FnMut(&u32) -> bool {
    let mut seen = HashSet::new();
    move |&number| seen.insert(number)
}

fn fitting(items: impl Iterator<Item = Object>) -> Vec<Object> {
    let mut bytes = 0;
    Vec::from_iter(items.take_while(|item| {
        bytes += item.len();
        bytes <= LIST_BYTES_MAX
    }))
}

pub fn ticket(ticket: &Ticket, knows_clients: bool) -> Object {
    let fields = Object::new()
        .with("keys", Vec::from_iter(ticket.keys.iter().map(escaped)))
        .with("token", ticket.token.to_string())
        .with("client", client(ticket.owner))
        .with("label", escaped(&ticket.name))
        .with("peer", escaped(&ticket.peer))
        .with("last_label", escaped(&ticket.last_name))
        .with("connected", knows_clients.then_some(ticket.connected))
        .with("held_s", seconds(ticket.held_ms))
        .with("left_s", seconds(ticket.left_ms));
    with_limit(fields, Some(ticket.limit))
}

pub fn waiter(waiter: &Waiter) -> Object {
    let state = match waiter.state() {
        WaiterState::Attached => "attached",
        WaiterState::HeldBack => "held_back",
        _ => "detached",
    };
    let fields = Object::new()
        .with("keys", Vec::from_iter(waiter.keys.iter().map(escaped)))
        .with("client", client(waiter.owner))
        .with("label", escaped(&waiter.name))
        .with("peer", escaped(&waiter.peer))
        .with("last_label", escaped(&waiter.last_name))
        .with("state", state)
        .with("waited_s", seconds(waiter.waited_ms))
        .with("left_s", waiter.left_ms.map(seconds));
    with_limit(fields, Some(waiter.limit))
}

/// As in the clients, a reader is `shared` and has no `limit`.
pub fn with_limit(fields: Object, limit: Option<u32>) -> Object {
    let is_shared = limit == Some(HOLDER_LIMIT_SHARED.into());
    fields
        .with("limit", limit.filter(|_| !is_shared))
        .with("shared", is_shared)
}

/// Return a short hash of a client id. Anyone who knows the id itself can take over the client's
/// connection.
fn client(id: u64) -> String {
    hex(&digest(&SHA256, &id.to_be_bytes()).as_ref()[..4])
}

/// Return bytes as printable ASCII without spaces, quotes or backslashes. Different keys always
/// look different.
pub fn escaped(data: impl AsRef<[u8]>) -> String {
    let mut shown = String::new();
    for &byte in data.as_ref() {
        match byte {
            b'"' | b'\\' | ..=b' ' | 0x7F.. => _ = write!(shown, "\\x{byte:02x}"),
            _ => shown.push(byte.into()),
        }
    }
    shown
}

pub fn seconds(ms: u64) -> impl Json {
    Raw(format!("{:?}", ms as f64 / 1e3))
}

pub fn pause_text(pause: &Pause) -> String {
    let mut left_s = pause.left_ns.div_ceil(SECOND);
    let parts = [("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1)].map(|(unit, unit_s)| {
        let whole = left_s / unit_s;
        left_s %= unit_s;
        (whole > 0).then(|| format!("{whole} {unit}"))
    });
    let left = Vec::from_iter(
        parts
            .into_iter()
            .skip_while(Option::is_none)
            .take(2)
            .flatten(),
    )
    .join(" ");
    format!(
        "Grants are paused for another {left}, because {}.",
        answers::why_paused(pause)
    )
}

fn paused(pause: &Pause) -> Object {
    Object::new()
        .with("reason", pause.reason)
        .with("left_s", seconds(pause.left_ns.div_ceil(MS)))
        .with("text", pause_text(pause))
}

fn node_fields(node: &NodeReport, pause: &Pause) -> Object {
    let status = &node.status;
    let console = String::from_utf8_lossy(node.leader_console);
    Object::new()
        .with("slot", status.slot)
        .with("node_id", node_id(status.node_id))
        .with("cluster_id", hex(&status.cluster_id))
        .with("role", status.role.name())
        .with("leader_slot", status.leader_slot)
        .with(
            "leader_console",
            (!console.is_empty()).then(|| format!("http://{console}/")),
        )
        .with("term", status.term)
        .with("commit", status.commit)
        .with("applied", status.applied)
        .with("checksum", hex(&status.checksum))
        .with("snapshot_index", status.snapshot_index)
        .with("pending", status.pending)
        .with("grants_held_s", seconds(pause.left_ns.div_ceil(MS)))
        .with("members", Vec::from_iter(status.members.iter().map(member)))
}

fn member(member: &MemberStatus) -> Object {
    Object::new()
        .with("slot", member.slot)
        .with("node_id", member.node_id.map(node_id))
        .with("address", &member.address)
        .with("kind", member.kind.name())
        .with("up", member.is_up)
        .with("lag", member.lag)
        .with("table_version", member.table_version)
        .with("blocks_upgrade", member.blocks_upgrade)
}

fn node_id(id: u64) -> String {
    format!("{id:016x}")
}
