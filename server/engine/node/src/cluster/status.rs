//! Collects a node's status for the administration service, `/status` and the metrics.

use super::membership::cluster_id;
use super::node::ClusterNode;
use super::replica::Checksum;
use crate::raft::core::Raft;
use crate::raft::progress::{Progress, find};
use crate::raft::state::Role;

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Kind {
    Voter,
    Learner,
    /// The slot has no voter in the current configuration.
    #[default]
    Vacant,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Voter => "voter",
            Kind::Learner => "learner",
            Kind::Vacant => "vacant",
        }
    }
}

/// What a node knows about the holder of a slot, or about a learner that will take the slot.
#[derive(Default)]
pub struct MemberStatus {
    pub slot: u8,
    pub node_id: Option<u64>,
    /// The address at which clients reach the member.
    pub address: String,
    pub kind: Kind,
    /// Whether the member is connected to this node, or is this node.
    pub is_up: bool,
    /// The number of entries that aren't on the member's disk yet. Only a leader that has reached
    /// it knows it.
    pub lag: Option<u64>,
    /// The time since the member last answered this leader.
    pub heard_ns_ago: Option<u64>,
    /// The highest table version that the member supports, or None if it isn't connected.
    pub table_version: Option<u8>,
    /// Whether the table version can't rise because of this member.
    pub blocks_upgrade: bool,
}

pub struct ClusterStatus {
    pub role: Role,
    pub slot: u8,
    pub node_id: u64,
    pub cluster_id: Vec<u8>,
    pub term: u64,
    /// None if no leader is known.
    pub leader_slot: Option<u8>,
    pub is_voter: bool,
    pub voters: usize,
    /// The commit index.
    pub commit: u64,
    /// The index of the last entry in the lock table.
    pub applied: u64,
    /// The number of queued requests, plus the number of proposed entries not yet applied.
    pub pending: usize,
    pub cluster_time_ns: u64,
    /// The replica's checksum, which is the same on all nodes with the same `applied`.
    pub checksum: Checksum,
    /// The last entry in the latest snapshot, or 0.
    pub snapshot_index: u64,
    /// One for each slot, followed on the leader by the learners.
    pub members: Vec<MemberStatus>,
}

/// Return the leader's slot as of the last turn, or None if no leader is known.
pub fn leader_slot(raft: &Raft) -> Option<u8> {
    raft.configuration()
        .slot_of(raft.named_leader(raft.now_ns)?)
}

impl ClusterStatus {
    /// Return the node's status as of its last turn.
    pub fn of<S>(node: &ClusterNode<S>) -> Self {
        let raft = node.raft();
        let replica = node.replica();
        ClusterStatus {
            role: raft.role(),
            slot: node.settings.slot,
            node_id: raft.node_id,
            cluster_id: cluster_id(raft).into(),
            term: raft.term,
            leader_slot: leader_slot(raft),
            is_voter: raft.is_voter(),
            voters: raft.history.voters().len(),
            commit: raft.commit,
            applied: replica.index,
            pending: node.pending(),
            cluster_time_ns: node.cluster_time(raft.now_ns),
            checksum: replica.checksum,
            snapshot_index: raft.snapshot_index(),
            members: members(node),
        }
    }
}

/// A former leader still has its peers' progress, which is out of date.
fn followers(raft: &Raft) -> &[Progress] {
    if raft.is_leader() { raft.peers() } else { &[] }
}

fn members<S>(node: &ClusterNode<S>) -> Vec<MemberStatus> {
    let raft = node.raft();
    let configuration = node.raft().configuration();
    let holders = (0..configuration.slots.max(node.settings.slots()) as u8).map(|slot| {
        match configuration.holder(slot) {
            Some(holder) => member(node, slot, holder, Kind::Voter),
            None => MemberStatus {
                slot,
                ..MemberStatus::default()
            },
        }
    });
    let learners = followers(raft)
        .iter()
        .filter(|peer| configuration.slot_of(peer.node_id).is_none());
    holders
        .chain(
            learners.filter_map(|peer| Some(member(node, peer.slot?, peer.node_id, Kind::Learner))),
        )
        .collect()
}

fn member<S>(node: &ClusterNode<S>, slot: u8, node_id: u64, kind: Kind) -> MemberStatus {
    let raft = node.raft();
    let hello = node.members().hello_of(node_id);
    let (used, own) = node.table_versions();
    let is_self = node_id == raft.node_id;
    let peer = find(followers(raft), node_id);
    // A new leader's match index for a peer begins at 0. That counts as lag only for a peer that is
    // there, and still confirms nothing.
    let known = peer
        .filter(|peer| peer.matched > 0 || peer.is_reverted || (peer.answered && hello.is_some()));
    let matched = if is_self && raft.is_leader() {
        Some(raft.stable_index())
    } else {
        known.map(|peer| peer.matched)
    };
    let table_version = if is_self {
        Some(own)
    } else {
        hello.map(|hello| hello.versions.1)
    };
    MemberStatus {
        slot,
        node_id: Some(node_id),
        address: String::from_utf8_lossy(node.members().address_of(slot, node_id)).into(),
        kind,
        is_up: is_self || hello.is_some(),
        lag: matched.map(|matched| raft.log.last_index().saturating_sub(matched)),
        heard_ns_ago: peer
            .filter(|peer| peer.answered)
            .map(|peer| raft.now_ns - peer.heard_ns),
        table_version,
        blocks_upgrade: used < own && table_version.is_none_or(|version| version <= used),
    }
}
