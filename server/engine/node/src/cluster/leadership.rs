//! Answers the questions that `serving` has about Raft and the cluster. It changes neither.

use ticketing_table::constants_gen::{
    ROLE_FOLLOWER, ROLE_LEADER, ROLE_STANDALONE, ROLE_UNKNOWN, SLOT_STANDALONE,
};

use super::membership::Membership;
use super::replica::Replica;
use super::versions::Versions;
use crate::raft::core::Raft;

pub const UNKNOWN_SLOT: u8 = SLOT_STANDALONE;

/// The leader as it is advertised to clients.
#[derive(Clone, Copy, PartialEq)]
pub struct LeaderInfo<'a> {
    pub role: u8,
    pub slot: u8,
    pub address: &'a [u8],
}

pub const NOBODY: LeaderInfo = LeaderInfo {
    role: ROLE_UNKNOWN,
    slot: UNKNOWN_SLOT,
    address: b"",
};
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
    /// Return whether this node is still the leader of this term.
    pub fn leads_in(&self, term: u64) -> bool {
        self.raft.is_leader() && self.raft.term == term
    }

    /// Return the current term's table version, or None if its first entry has yet to arrive.
    pub fn leaders_version(&self, replica: &Replica) -> Option<u8> {
        (self.raft.log.last_term() == self.raft.term)
            .then(|| self.versions.of_log(self.raft, replica))
    }

    /// Return the leader to name to clients.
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
