//! Answers the questions that `serving` has about Raft and the cluster. It changes neither.

use ticketing_table::constants_gen::{
    ROLE_FOLLOWER, ROLE_LEADER, ROLE_STANDALONE, ROLE_UNKNOWN, SLOT_STANDALONE,
};

use super::membership::Membership;
use super::replica::Replica;
use super::versions::Versions;
use crate::raft::core::Raft;

/// Stands for the leader's slot while no leader is known.
pub const UNKNOWN_SLOT: u8 = SLOT_STANDALONE;

/// The leader as it is advertised to clients.
#[derive(Clone, Copy, PartialEq)]
pub struct LeaderInfo<'a> {
    /// This node's own role, as a `ROLE_` constant of the client protocol.
    pub role: u8,
    pub slot: u8,
    /// The address at which clients reach the leader.
    pub address: &'a [u8],
}

/// What a node advertises while it can name no leader.
pub const NOBODY: LeaderInfo = LeaderInfo {
    role: ROLE_UNKNOWN,
    slot: UNKNOWN_SLOT,
    address: b"",
};
/// What a standalone durable server always advertises.
pub const ALONE: LeaderInfo = LeaderInfo {
    role: ROLE_STANDALONE,
    ..NOBODY
};

pub struct Leadership<'a> {
    pub raft: &'a Raft,
    pub members: &'a Membership,
    pub versions: &'a Versions,
}

impl<'a> Leadership<'a> {
    /// Return whether this node is still Raft's leader in this term, with or without the leader
    /// lease.
    pub fn leads_in(&self, term: u64) -> bool {
        self.raft.is_leader() && self.raft.term == term
    }

    /// Return the current term's table version, or None if its first entry has yet to arrive.
    pub fn leaders_version(&self, replica: &Replica) -> Option<u8> {
        (self.raft.log.last_term() == self.raft.term)
            .then(|| self.versions.of_log(self.raft, replica))
    }

    /// Return the leader to name to clients. A leader names itself only while it holds the leader
    /// lease. A follower names only a leader that is connected, and that it has heard from
    /// recently.
    pub fn leader_at(&self, now: u64) -> LeaderInfo<'a> {
        let Leadership { raft, members, .. } = *self;
        // Raft may have seen a later time with a peer's message, and time must not go backwards.
        let Some(leader) = raft.named_leader(raft.now_ns.max(now)) else {
            return NOBODY;
        };
        let Some(slot) = raft.configuration().slot_of(leader) else {
            return NOBODY;
        };
        let address = members.address_of(slot, leader);
        match members.hello_of(leader) {
            _ if leader == raft.node_id => LeaderInfo {
                role: ROLE_LEADER,
                slot,
                address,
            },
            Some(_) => LeaderInfo {
                role: ROLE_FOLLOWER,
                slot,
                address,
            },
            // The leader has just disconnected, so it is probably down.
            None => NOBODY,
        }
    }
}
