//! The non-Raft messages that nodes exchange.

use crate::raft::messages::{Entry, HeartbeatReply};
use crate::raft::succession::Succession;

/// The part of a node's card that older releases neither send nor read.
#[derive(Clone, Debug, PartialEq)]
pub struct CardExtras {
    /// The pause with which the node wants a new cluster to begin.
    pub restart_grace_ms: u64,
    pub succession: Succession,
    /// Whether the node is the only voter of its cluster, or None if its release doesn't say.
    pub is_alone: Option<bool>,
}

/// What a peer said about itself in the handshake.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerHello {
    pub node_id: u64,
    pub slot: u8,
    pub cluster_id: Vec<u8>,
    /// Whether the peer has no log.
    pub is_empty: bool,
    pub client_address: Vec<u8>,
    /// The lowest and highest table version that the peer supports.
    pub versions: (u8, u8),
    pub extras: Option<CardExtras>,
}

/// Delivers a new cluster's first entry to a member whose log is still empty.
#[derive(Clone, Debug)]
pub struct Found {
    pub sender: u64,
    pub to: u64,
    pub entry: Entry,
}

/// Remove the fields of a heartbeat reply that the receiver's release can't read.
pub fn make_readable(
    reply: &mut HeartbeatReply,
    extras: Option<&CardExtras>,
    protection: Option<u8>,
) {
    if protection.is_none() {
        reply.extra_ms = 0;
    }
    if extras.is_none_or(|extras| reply.is_receiving && extras.is_alone.is_none()) {
        // A reply that says nothing about progress keeps such a leader from giving way.
        reply.received = None;
    }
}
