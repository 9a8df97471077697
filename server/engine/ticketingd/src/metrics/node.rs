//! The metrics of a server with a data directory: the log, leadership, the disk and peers.

use ticketing_node::cluster::comparisons::Comparisons;
use ticketing_node::cluster::status::{ClusterStatus, Kind, MemberStatus};
use ticketing_node::fields::hex;

use super::{Page, m, seconds};
use crate::backend::NodeReport;

pub(super) fn write(page: &mut Page, node: &NodeReport, now: u64) {
    let NodeReport {
        status,
        counts,
        redirects,
        ..
    } = node;
    page.metric(m::RAFT_HAS_LEADER)
        .is(u8::from(status.leader_slot.is_some()));
    page.metric(m::RAFT_IS_LEADER)
        .is(u8::from(status.leader_slot == Some(status.slot)));
    page.metric(m::RAFT_IS_VOTER).is(u8::from(status.is_voter));
    page.metric(m::RAFT_VOTERS).is(status.voters);
    page.metric(m::RAFT_TERM).is(status.term);
    page.metric(m::RAFT_COMMIT_INDEX).is(status.commit);
    page.metric(m::RAFT_APPLIED_INDEX).is(status.applied);
    page.metric(m::RAFT_PROPOSALS_PENDING).is(status.pending);
    page.metric(m::RAFT_LEADER_CHANGES_TOTAL)
        .is(counts.leader_changes);
    page.metric(m::RAFT_CLUSTER_INFO)
        .by("cluster_id", [(hex(&status.cluster_id).as_str(), 1)]);
    comparisons(page, status, node.comparisons);
    peers(page, status, &node.round_trips_ns);
    page.metric(m::REDIRECTED_CLIENTS_TOTAL)
        .is(redirects.new_clients);
    page.metric(m::LEADER_WELCOMES_TOTAL)
        .is(redirects.leader_welcomes);
    page.metric(m::RETURNING_CLIENTS)
        .is(redirects.returning(now));
    page.metric(m::RELAYED_CONNECTIONS)
        .is(redirects.relaying.relays);
    page.metric(m::WAL_BYTES).is(counts.wal_bytes);
    page.metric(m::WAL_ROOM_BYTES).is(node.log_free_bytes);
    for (metric, durations) in [
        (m::WAL_FSYNC_DURATION_SECONDS, &counts.fsyncs),
        (m::SNAPSHOT_DURATION_SECONDS, &counts.snapshots),
    ] {
        page.metric(metric).buckets(
            &[],
            &durations.bounds_ns,
            &durations.counts,
            durations.sum_ns,
        );
    }
}

fn comparisons(page: &mut Page, status: &ClusterStatus, compared: &Comparisons) {
    page.metric(m::RAFT_COMPARISONS_TOTAL);
    let is_peer =
        |member: &&MemberStatus| member.slot != status.slot && member.kind != Kind::Learner;
    for &MemberStatus { slot, .. } in status.members.iter().filter(is_peer) {
        for (result, counts) in [("same", &compared.same), ("different", &compared.different)] {
            let count = counts.get(&slot).unwrap_or(&0);
            page.sample(
                "",
                &[("peer", &slot.to_string()), ("result", result)],
                count,
            );
        }
    }
}

fn peers(page: &mut Page, status: &ClusterStatus, round_trips_ns: &[(u8, u64)]) {
    let others = || {
        status
            .members
            .iter()
            .filter(|member| member.node_id != Some(status.node_id) && member.kind != Kind::Learner)
    };
    page.metric(m::RAFT_PEER_UP).by(
        "peer",
        others().map(|member| (member.slot, u8::from(member.is_up))),
    );
    page.metric(m::RAFT_PEER_LAG_ENTRIES).by(
        "peer",
        others().filter_map(|member| Some((member.slot, member.lag?))),
    );
    page.metric(m::RAFT_PEER_ROUND_TRIP_SECONDS).by(
        "peer",
        round_trips_ns.iter().map(|&(slot, ns)| (slot, seconds(ns))),
    );
}
