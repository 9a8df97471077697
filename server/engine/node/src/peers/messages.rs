//! The non-Raft messages that nodes exchange.

use crate::raft::messages::{Entry, HeartbeatReply};
use crate::raft::succession::Succession;

/// The part of a node's card (its description of itself in the handshake) that older releases
/// neither send nor read.
#[derive(Clone, Debug, PartialEq)]
pub struct CardExtras {
    /// The pause in grants with which the node wants a new cluster to begin.
    pub restart_grace_ms: u64,
    /// The clusters that the node's cluster has replaced.
    pub succession: Succession,
    /// Whether the node is the only voter of its cluster, or None if its release doesn't say.
    pub is_alone: Option<bool>,
}

/// What a peer said about itself in the handshake.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerHello {
    pub node_id: u64,
    /// The peer's position in `--cluster`.
    pub slot: u8,
    /// Empty if the peer has no cluster yet.
    pub cluster_id: Vec<u8>,
    /// Whether the peer has no log.
    pub is_empty: bool,
    /// The peer's `host:port` for clients. From the dialer of a relay, the client's own address.
    pub client_address: Vec<u8>,
    /// The lowest and highest table version that the peer supports.
    pub versions: (u8, u8),
    pub extras: Option<CardExtras>,
}

/// Founds (bootstraps) a cluster: delivers its first entry to a member whose log is still empty.
#[derive(Clone, Debug)]
pub struct Found {
    pub sender: u64,
    pub to: u64,
    pub entry: Entry,
}

/// Remove the fields of a heartbeat reply that the receiver's release can't read. `extras` and
/// `protection` are from the receiver's card, and their presence shows how new that release is.
pub fn make_readable(
    reply: &mut HeartbeatReply,
    extras: Option<&CardExtras>,
    protection: Option<u8>,
) {
    if protection.is_none() {
        // Such a leader isn't told of the timeout extension, which only makes its lease shorter.
        reply.extra_ms = 0;
    }
    if extras.is_none_or(|extras| reply.is_receiving && extras.is_alone.is_none()) {
        // A reply that says nothing about progress keeps such a leader from stepping down.
        reply.received = None;
    }
}
