//! Sums up the health of the server or its cluster for the top of the console.

use std::collections::BTreeSet;

use ticketing_node::cluster::status::{ClusterStatus, Kind};
use ticketing_table::table::MS;

use crate::admin::calls::Host;
use crate::backend::Backend;
use crate::joined;
use crate::status::pause_text;

const LAG_MAX_NS: u64 = 100 * MS;
/// The alert `TicketingLongWait` has the same threshold.
const LONG_WAIT_MINUTES: u64 = 10;

/// Return `good`, `warning` or `bad`, and the text at the top of the console.
pub fn health(host: &Host<impl Backend>, oldest_wait_ms: u64) -> (&'static str, String) {
    let node = host.core.report(host.now);
    let pause = host.core.pause(host.now);
    if host.core.is_stopping() {
        return ("warning", "This server is shutting down.".into());
    }
    if let Some(reason) = host.core.not_ready(host.now) {
        return (
            "bad",
            format!("This server doesn't serve clients: {reason}."),
        );
    }
    if pause.left_ns > 0 {
        return ("bad", pause_text(&pause));
    }
    let (mut level, mut text) = match node.as_ref().filter(|node| node.is_in_cluster) {
        Some(node) => cluster(&node.status),
        None => ("good", "The server is up and serves clients.".into()),
    };
    if oldest_wait_ms > LONG_WAIT_MINUTES * 60_000 {
        level = if level == "good" { "warning" } else { level };
        text = format!("A client has waited for over {LONG_WAIT_MINUTES} minutes. {text}");
    }
    if let count @ 1.. = host.core.view().table().stuck(0).count() {
        let verb = if count == 1 {
            "ticket is"
        } else {
            "tickets are"
        };
        level = if level == "good" { "warning" } else { level };
        text = format!("{count} {verb} stuck. {text}");
    }
    if let Some(took_ns) = node.and_then(|node| node.slow_sync_ns) {
        level = "warning";
        text += &format!(
            " This server's disk is slow: a write took {:.1} s.",
            took_ns as f64 / 1e9
        );
    }
    if host.loop_lag_ns > LAG_MAX_NS {
        level = "warning";
        text += &format!(
            " This server was up to {:.1} s late: it lacks CPU.",
            host.loop_lag_ns as f64 / 1e9
        );
    }
    (level, text)
}

fn cluster(status: &ClusterStatus) -> (&'static str, String) {
    let Some(leader) = status.leader_slot else {
        return ("bad", "No leader is known, so no client is served.".into());
    };
    let members = || status.members.iter();
    let up = members()
        .filter(|member| member.is_up && member.kind == Kind::Voter)
        .count();
    let slots = BTreeSet::from_iter(members().map(|member| member.slot)).len();
    let (level, text) = if up == slots {
        (
            "good",
            format!("All {up} nodes are up, and node {leader} leads."),
        )
    } else {
        let down = members().filter(|member| !member.is_up);
        let down_slots = Vec::from_iter(down.map(|member| member.slot));
        let down = match &down_slots[..] {
            [slot] => format!("Node {slot} isn't"),
            slots => format!("Nodes {} aren't", joined(slots, " and ")),
        };
        (
            "warning",
            format!("{up} of {slots} nodes are up, and node {leader} leads. {down} connected."),
        )
    };
    match joined(
        members()
            .filter(|member| member.blocks_upgrade)
            .map(|member| format!("node {}", member.slot)),
        " and ",
    ) {
        old if old.is_empty() => (level, text),
        old => ("warning", format!("{text} The upgrade waits for {old}.")),
    }
}
