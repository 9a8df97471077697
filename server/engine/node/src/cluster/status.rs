//! Collects a node's status for the administration service and the metrics.

use super::membership::cluster_id;
use super::node::ClusterNode;
use super::replica::Checksum;
use crate::raft::state::Role;

pub struct ClusterStatus {
    pub role: Role,
    pub node_id: u64,
    pub cluster_id: Vec<u8>,
    pub term: u64,
    /// None if no leader is known.
    pub leader_slot: Option<u8>,
    pub is_voter: bool,
    pub voters: usize,
    pub commit: u64,
    pub applied: u64,
    /// The number of queued requests, plus the number of proposed entries not yet applied.
    pub pending: usize,
    pub cluster_time_ns: u64,
    pub checksum: Checksum,
}

impl ClusterStatus {
    /// Return the node's status as of its last turn.
    pub fn of<S>(node: &ClusterNode<S>) -> Self {
        let (raft, replica) = (node.raft(), node.replica());
        ClusterStatus {
            role: raft.role(),
            node_id: raft.node_id,
            cluster_id: cluster_id(raft).into(),
            term: raft.term,
            leader_slot: raft.named_leader(raft.now_ns).and_then(|leader| raft.configuration().slot_of(leader)),
            is_voter: raft.is_voter(),
            voters: raft.history.voters().len(),
            commit: raft.commit,
            applied: replica.index,
            pending: node.pending(),
            cluster_time_ns: node.cluster_time(raft.now_ns as u64),
            checksum: replica.checksum,
        }
    }
}
