//! Renders `/status`, with the fields of the reference's `web/status.py`. Tokens and ids are strings, because
//! JavaScript can't represent such large numbers exactly.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write;

use ring::digest::{digest, SHA256};
use ticketing_node::cluster::status::{ClusterStatus, MemberStatus};
use ticketing_node::dispatcher::Mode;
use ticketing_node::fields::hex;
use ticketing_node::SECOND;
use ticketing_table::constants_gen::HOLDER_LIMIT_SHARED;
use ticketing_table::counts::ENDS;
use ticketing_table::table::{Table, MS};

use crate::admin::answers;
use crate::admin::messages_gen::{Ticket, Waiter, WaiterState};
use crate::driver::core::{Core, Pause};
use crate::driver::node_driver::NodeDriver;
use crate::json::{list, object, or_null, text, Fields};
use crate::VERSION;

/// The most tickets that the page lists, and the most waiters.
const ITEMS_MAX: usize = 500;
/// Each list ends at this size, because every visitor gets a copy of the page. Only large sets reach it.
const LIST_BYTES_MAX: usize = 1 << 20;

/// Return the page without its last line ending. Only the search for the longest queue grows with the table.
pub fn page(core: &impl Core, uptime_ns: u64, loop_lag_ns: u64, now: u64) -> String {
    let table = core.view().table();
    let (tickets, waiters) = overview(table);
    let tickets = fitting(tickets.into_iter().map(|it| ticket(&answers::ticket(core, it, now), knows_clients(core))));
    let waiters = fitting(waiters.into_iter().map(|it| waiter(&answers::waiter(core, it, now))));
    let are_all_listed = (tickets.len(), waiters.len()) == (table.tickets.len(), table.waiters.len());
    let longest_queue = table.queues.iter().map(|(_, queue)| queue.len()).max().unwrap_or(0);
    object(summary(core, longest_queue, uptime_ns, loop_lag_ns, now).into_iter().chain([
        ("tickets_listed", list(tickets)),
        ("waiters_listed", list(waiters)),
        ("all_listed", are_all_listed.to_string()),
    ]))
}

/// Connections aren't replicated, so in a cluster only the leader knows them.
pub fn knows_clients(core: &impl Core) -> bool {
    core.node().is_none_or(|driver| driver.node.raft().is_leader())
}

/// Return the fields that the console shows too.
pub fn summary(core: &impl Core, longest_queue: usize, uptime_ns: u64, loop_lag_ns: u64, now: u64) -> Fields {
    let (dispatcher, table, pause) = (core.view(), core.view().table(), core.pause(now));
    let node = core.node().map(|driver| &driver.node);
    let mode = node.map_or("memory", |node| if node.settings.is_durable_alone { "durable" } else { "cluster" });
    let mut languages = BTreeMap::new();
    for (&(_, _, language), count) in dispatcher.counters.welcomed.iter().filter(|(_, &count)| count > 0) {
        *languages.entry(language).or_insert(0) += count;
    }
    let oldest_ns = table.waiters.get(table.line.first).map(|waiter| waiter.arrived_ns);
    let oldest_age_ns = oldest_ns.map_or(0, |ns| dispatcher.mode.table_time(now).saturating_sub(ns));
    let ended = ENDS.into_iter().zip(table.counts.ended);
    let server = [
        ("version", text(VERSION)),
        ("engine", text("ticketingd")),
        ("mode", text(mode)),
        ("table_version", table.version.to_string()),
    ];
    let rest = [
        ("draining", dispatcher.is_draining.to_string()),
        ("not_ready", or_null(core.not_ready(now).as_deref().map(text))),
        ("grants_paused", or_null((pause.left_ns > 0).then(|| paused(&pause)))),
        ("loop_lag_s", format!("{:.6}", loop_lag_ns as f64 / 1e9)),
        ("tickets", table.tickets.len().to_string()),
        ("held_keys", table.held_keys.to_string()),
        ("shared_tickets", table.sharing.tickets.to_string()),
        ("waiters", table.waiters.len().to_string()),
        ("waiters_held_back", table.held_back.to_string()),
        ("waiters_detached", table.detached.to_string()),
        ("longest_queue", longest_queue.to_string()),
        ("oldest_waiter_age_s", seconds(oldest_age_ns / MS)),
        ("connections", languages.values().sum::<u64>().to_string()),
        ("connections_by_language", object(languages.iter().map(|(&name, count)| (name, count.to_string())))),
        ("handshakes", dispatcher.handshakes.len().to_string()),
        ("grants_total", (table.last_token + 1 - table.first_token).to_string()),
        ("requests_total", table.counts.results.as_flattened().iter().sum::<u64>().to_string()),
        ("tickets_ended_total", object(ended.map(|(reason, count)| (reason, count.to_string())))),
        ("uptime_s", seconds(uptime_ns / MS)),
    ];
    server.into_iter().chain(core.node().map(|driver| ("node", node_fields(driver, &pause)))).chain(rest).collect()
}

/// Return the numbers of some tickets and of the oldest waiters. The tickets that block those waiters come first.
fn overview(table: &Table) -> (Vec<u32>, Vec<u32>) {
    let is_waiter = |&number: &u32| table.waiters.get(number).is_some();
    let next = |&number: &u32| Some(table.waiters[number].after).filter(is_waiter);
    let waiters = Vec::from_iter(std::iter::successors(Some(table.line.first).filter(is_waiter), next).take(ITEMS_MAX));
    let mut wanted = Vec::from_iter(waiters.iter().flat_map(|&number| table.waiters[number].keys.slots()).copied());
    wanted.retain(is_first_seen());
    let holders = |count| wanted.iter().flat_map(move |&slot| table.holders_of(slot, 0).1.take(count));
    let mut others = Vec::from_iter(table.tickets.iter().map(|(number, _)| number).take(ITEMS_MAX));
    others.sort_by_key(|&number| table.tickets[number].token);
    let tickets = holders(1).chain(holders(ITEMS_MAX)).chain(others).filter(is_first_seen());
    (tickets.take(ITEMS_MAX).collect(), waiters)
}

fn is_first_seen() -> impl FnMut(&u32) -> bool {
    let mut seen = HashSet::new();
    move |&number| seen.insert(number)
}

fn fitting(items: impl Iterator<Item = String>) -> Vec<String> {
    let mut bytes = 0;
    Vec::from_iter(items.take_while(|item| {
        bytes += item.len();
        bytes <= LIST_BYTES_MAX
    }))
}

pub fn ticket(ticket: &Ticket, knows_clients: bool) -> String {
    let fields = [
        ("keys", list(ticket.keys.iter().map(escaped))),
        ("token", text(&ticket.token.to_string())),
        ("client", client(ticket.owner)),
        ("label", escaped(&ticket.name)),
        ("peer", escaped(&ticket.peer)),
        ("connected", or_null(knows_clients.then_some(ticket.connected))),
        ("held_s", seconds(ticket.held_ms)),
        ("left_s", seconds(ticket.left_ms)),
    ];
    object(fields.into_iter().chain(limit_fields(Some(ticket.limit))))
}

pub fn waiter(waiter: &Waiter) -> String {
    let state = match waiter.state() {
        WaiterState::Attached => "attached",
        WaiterState::HeldBack => "held_back",
        _ => "detached",
    };
    let fields = [
        ("keys", list(waiter.keys.iter().map(escaped))),
        ("client", client(waiter.owner)),
        ("label", escaped(&waiter.name)),
        ("peer", escaped(&waiter.peer)),
        ("state", text(state)),
        ("waited_s", seconds(waiter.waited_ms)),
        ("left_s", or_null(waiter.left_ms.map(seconds))),
    ];
    object(fields.into_iter().chain(limit_fields(Some(waiter.limit))))
}

/// As in the clients, a reader is `shared` and has no `limit`.
pub fn limit_fields(limit: Option<u32>) -> [(&'static str, String); 2] {
    let is_shared = limit == Some(HOLDER_LIMIT_SHARED.into());
    [("limit", or_null(limit.filter(|_| !is_shared))), ("shared", is_shared.to_string())]
}

/// Return a short hash of a client id. Anyone who knows the id itself can take over the client's connection.
fn client(id: u64) -> String {
    text(&hex(&digest(&SHA256, &id.to_be_bytes()).as_ref()[..4]))
}

/// Return bytes as printable ASCII without spaces, quotes or backslashes. Different keys always look different.
pub fn escaped(data: impl AsRef<[u8]>) -> String {
    let mut shown = String::new();
    for &byte in data.as_ref() {
        match byte {
            b'"' | b'\\' | ..=b' ' | 0x7F.. => _ = write!(shown, "\\x{byte:02x}"),
            _ => shown.push(byte.into()),
        }
    }
    text(&shown)
}

pub fn seconds(ms: u64) -> String {
    format!("{:?}", ms as f64 / 1e3)
}

pub fn pause_text(pause: &Pause) -> String {
    let mut left_s = pause.left_ns.div_ceil(SECOND);
    let parts = [("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1)].map(|(unit, unit_s)| {
        let whole = left_s / unit_s;
        left_s %= unit_s;
        (whole > 0).then(|| format!("{whole} {unit}"))
    });
    let left = Vec::from_iter(parts.into_iter().skip_while(Option::is_none).take(2).flatten()).join(" ");
    format!("Grants are paused for another {left}, because {}.", answers::why_paused(pause))
}

fn paused(pause: &Pause) -> String {
    object([
        ("reason", text(pause.reason)),
        ("left_s", seconds(pause.left_ns.div_ceil(MS))),
        ("text", text(&pause_text(pause))),
    ])
}

fn node_fields(driver: &NodeDriver, pause: &Pause) -> String {
    let status = ClusterStatus::of(&driver.node);
    let console = driver.peers().zip(status.leader_slot).map(|(peers, slot)| peers.console_address(slot));
    let console = console.filter(|it| !it.is_empty()).map(|it| format!("http://{}/", String::from_utf8_lossy(it)));
    object([
        ("slot", status.slot.to_string()),
        ("node_id", node_id(status.node_id)),
        ("cluster_id", text(&hex(&status.cluster_id))),
        ("role", text(status.role.name())),
        ("leader_slot", or_null(status.leader_slot)),
        ("leader_console", or_null(console.as_deref().map(text))),
        ("term", status.term.to_string()),
        ("commit", status.commit.to_string()),
        ("applied", status.applied.to_string()),
        ("checksum", text(&hex(&status.checksum))),
        ("snapshot_index", status.snapshot_index.to_string()),
        ("pending", status.pending.to_string()),
        ("grants_held_s", seconds(pause.left_ns.div_ceil(MS))),
        ("members", list(status.members.iter().map(member))),
    ])
}

fn member(member: &MemberStatus) -> String {
    object([
        ("slot", member.slot.to_string()),
        ("node_id", or_null(member.node_id.map(node_id))),
        ("address", text(&member.address)),
        ("kind", text(member.kind.name())),
        ("up", member.is_up.to_string()),
        ("lag", or_null(member.lag)),
        ("table_version", or_null(member.table_version)),
        ("blocks_upgrade", member.blocks_upgrade.to_string()),
    ])
}

fn node_id(id: u64) -> String {
    text(&format!("{id:016x}"))
}
