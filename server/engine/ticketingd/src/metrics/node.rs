//! The metrics of a server with a data directory: the log, leadership, the disk and peers.

use ticketing_node::cluster::status::{ClusterStatus, Kind};
use ticketing_node::fields::hex;
use ticketing_table::table::MS;

use super::{m, seconds, Page};
use crate::driver::node_driver::NodeDriver;
use crate::driver::peers::Peers;

const US: u64 = MS / 1000;
const FSYNC_BOUNDS_US: [u64; 11] = [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 1_000_000];
const SNAPSHOT_BOUNDS_MS: [u64; 9] = [100, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000, 300_000];

/// A histogram of durations.
pub struct Durations {
    pub bounds_ns: Vec<u64>,
    pub counts: Vec<u64>,
    sum_ns: u128,
}

impl Durations {
    fn new(bounds: &[u64], unit_ns: u64) -> Self {
        let bounds_ns = bounds.iter().map(|bound| bound * unit_ns).collect();
        Durations { bounds_ns, counts: vec![0; bounds.len() + 1], sum_ns: 0 }
    }

    pub fn add(&mut self, value_ns: u64) {
        self.counts[self.bounds_ns.partition_point(|&bound| bound < value_ns)] += 1;
        self.sum_ns += u128::from(value_ns);
    }
}

/// The figures that only a node's driver knows.
pub struct NodeCounts {
    pub fsyncs: Durations,
    pub snapshots: Durations,
    pub leader_changes: u64,
    /// The size of the log on disk, as of a few seconds ago.
    pub wal_bytes: u64,
    /// The free disk space that no snapshot needs, as of the same time.
    pub disk_room_bytes: usize,
}

impl NodeCounts {
    pub fn new(wal_bytes: u64, disk_room_bytes: usize) -> Self {
        let (fsyncs, snapshots) = (Durations::new(&FSYNC_BOUNDS_US, US), Durations::new(&SNAPSHOT_BOUNDS_MS, MS));
        NodeCounts { fsyncs, snapshots, leader_changes: 0, wal_bytes, disk_room_bytes }
    }
}

pub(super) fn write(page: &mut Page, driver: &NodeDriver, now: u64) {
    let (node, counts) = (&driver.node, &driver.counts);
    let (status, redirects) = (ClusterStatus::of(node), &node.serving.mode.redirects);
    page.metric(m::RAFT_HAS_LEADER).is(u8::from(status.leader_slot.is_some()));
    page.metric(m::RAFT_IS_LEADER).is(u8::from(status.leader_slot == Some(node.settings.slot)));
    page.metric(m::RAFT_IS_VOTER).is(u8::from(status.is_voter));
    page.metric(m::RAFT_VOTERS).is(status.voters);
    page.metric(m::RAFT_TERM).is(status.term);
    page.metric(m::RAFT_COMMIT_INDEX).is(status.commit);
    page.metric(m::RAFT_APPLIED_INDEX).is(status.applied);
    page.metric(m::RAFT_PROPOSALS_PENDING).is(status.pending);
    page.metric(m::RAFT_LEADER_CHANGES_TOTAL).is(counts.leader_changes);
    page.metric(m::RAFT_CLUSTER_INFO).by("cluster_id", [(hex(&status.cluster_id).as_str(), 1)]);
    peers(page, &status, driver.peers());
    page.metric(m::REDIRECTED_CLIENTS_TOTAL).is(redirects.new_clients);
    page.metric(m::LEADER_WELCOMES_TOTAL).is(redirects.leader_welcomes);
    page.metric(m::RETURNING_CLIENTS).is(redirects.returning(now));
    page.metric(m::WAL_BYTES).is(counts.wal_bytes);
    page.metric(m::WAL_ROOM_BYTES).is(node.log_room().left().min(counts.disk_room_bytes as u64));
    for (metric, it) in
        [(m::WAL_FSYNC_DURATION_SECONDS, &counts.fsyncs), (m::SNAPSHOT_DURATION_SECONDS, &counts.snapshots)]
    {
        page.metric(metric).buckets(&[], &it.bounds_ns, &it.counts, it.sum_ns);
    }
}

fn peers(page: &mut Page, status: &ClusterStatus, peers: Option<&Peers>) {
    let others = || status.members.iter().filter(|it| it.node_id != Some(status.node_id) && it.kind != Kind::Learner);
    page.metric(m::RAFT_PEER_UP).by("peer", others().map(|it| (it.slot, u8::from(it.is_up))));
    page.metric(m::RAFT_PEER_LAG_ENTRIES).by("peer", others().filter_map(|it| Some((it.slot, it.lag?))));
    let round_trips_ns = peers.into_iter().flat_map(Peers::round_trips_ns);
    page.metric(m::RAFT_PEER_ROUND_TRIP_SECONDS).by("peer", round_trips_ns.map(|(slot, ns)| (slot, seconds(ns))));
}
