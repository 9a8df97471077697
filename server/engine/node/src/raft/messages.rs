//! Raft message types and persistent data types.

use std::sync::Arc;

use super::configuration::Configuration;
pub use crate::formats_gen::{
    COPIED_TERM, ENTRY_ADD as ADD, ENTRY_BATCH as BATCH, ENTRY_FOUND as FOUND, ENTRY_NOOP as NOOP,
    ENTRY_REMOVE as REMOVE,
};

/// The per-entry overhead, which counts towards flow control and size limits.
pub const ENTRY_OVERHEAD_BYTES: usize = 32;

/// An entry's payload. That of a `BATCH` may be evicted, which leaves only its length: Raft never
/// reads it, and `storage::reader` can fetch it from the disk.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Payload {
    bytes: Option<Arc<Vec<u8>>>,
    length: usize,
}

impl Payload {
    pub fn evicted(length: usize) -> Self {
        Payload {
            bytes: None,
            length,
        }
    }

    pub fn length(&self) -> usize {
        self.length
    }

    /// Return the bytes, or None if they were evicted.
    pub fn cached(&self) -> Option<&[u8]> {
        match &self.bytes {
            Some(bytes) => Some(bytes),
            None => (self.length == 0).then_some(&[]),
        }
    }

    /// Return the bytes of a payload that can't have been evicted, because it is new or no `BATCH`.
    pub fn bytes(&self) -> &[u8] {
        self.cached().expect("a payload that is in memory")
    }
}

impl From<Vec<u8>> for Payload {
    fn from(bytes: Vec<u8>) -> Self {
        Payload {
            length: bytes.len(),
            bytes: (!bytes.is_empty()).then(|| Arc::new(bytes)),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub index: u64,
    pub term: u64,
    /// `BATCH` holds commands, and `NOOP` begins a term with its settings. Raft reads neither
    /// payload. `FOUND` holds the first configuration, and `ADD` and `REMOVE` change one voter.
    pub kind: u8,
    /// The cluster time in nanoseconds.
    pub stamp: u64,
    pub payload: Payload,
}

impl Entry {
    pub fn size(&self) -> usize {
        ENTRY_OVERHEAD_BYTES + self.payload.length
    }
}

pub fn size_of_all(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::size).sum()
}

/// What a node must store besides its log.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct HardState {
    pub term: u64,
    pub vote: Option<u64>,
}

/// A snapshot's metadata, as of the last entry that it covers. The driver handles its contents.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot {
    pub index: u64,
    pub term: u64,
    pub stamp: u64,
    pub configuration: Configuration,
}

/// The paper's AppendEntries.
#[derive(Clone, Debug)]
pub struct Append {
    pub prev_index: u64,
    pub prev_term: u64,
    /// Numbered consecutively from `prev_index + 1`. There may be none.
    pub entries: Vec<Entry>,
    pub commit: u64,
    /// The leader's latest heartbeat round. The reply echoes it, and so renews the leader lease.
    pub round: u64,
}

/// The reply to `Append` and `InstallSnapshot`.
#[derive(Clone, Copy, Debug)]
pub struct AppendReply {
    pub accepted: bool,
    /// If accepted, the follower has synced the leader's log up to here. Otherwise, this is the
    /// rejected `prev_index`.
    pub index: u64,
    /// In a rejection, the highest index at which the logs may match.
    pub hint_index: u64,
    /// The follower's term at `hint_index`, which lets the leader skip whole terms.
    pub hint_term: u64,
    pub round: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Heartbeat {
    /// The leader's commit index, but at most the receiver's match index.
    pub commit: u64,
    pub round: u64,
}

/// The reply to `Heartbeat`. With round 0, it only tells a stale leader of a newer term.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeartbeatReply {
    pub round: u64,
    /// The last index up to which this leader's entries have arrived, synced or not. A node whose
    /// disk is full doesn't say.
    pub received: Option<u64>,
    /// Whether the sender starts no elections, or has recently stepped down as unable to serve.
    pub has_given_way: bool,
    /// Whether part of an `Append` or a snapshot has arrived since the last heartbeat reply.
    pub is_receiving: bool,
    /// The timeout extension: how much longer than `Timing::vote_refusal_ns` the sender promises to
    /// neither vote nor campaign.
    pub extra_ms: u16,
}

#[derive(Clone, Copy, Debug)]
pub struct VoteRequest {
    /// Whether this is a pre-vote, which changes nobody's term or vote.
    pub pre: bool,
    pub last_index: u64,
    pub last_term: u64,
    /// Whether the leader asked for this election. It has then given up the leader lease, so nodes
    /// may vote even if they have just heard from it.
    pub transfer: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct VoteReply {
    /// The term for which the vote was requested.
    pub campaign: u64,
    pub pre: bool,
    pub granted: bool,
}

/// The driver sends the snapshot's file with this message, and delivers it once the file is whole.
#[derive(Clone, Debug)]
pub struct InstallSnapshot {
    pub snapshot: Snapshot,
    pub round: u64,
}

/// The fields that depend on a message's type.
#[derive(Clone, Debug)]
pub enum Body {
    Append(Append),
    AppendReply(AppendReply),
    Heartbeat(Heartbeat),
    HeartbeatReply(HeartbeatReply),
    VoteRequest(VoteRequest),
    VoteReply(VoteReply),
    InstallSnapshot(InstallSnapshot),
    /// Transfers leadership: the receiver campaigns at once, without a pre-vote.
    TimeoutNow,
    /// Tells a node to stop for good, because it has lost acknowledged entries. With `COPIED_TERM`,
    /// the reason is that it has run in two processes.
    Reverted,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub sender: u64,
    pub to: u64,
    /// The sender's term. A request for a pre-vote has the term that the sender would begin.
    pub term: u64,
    pub body: Body,
}

impl Message {
    /// Whether only a leader sends this type of message.
    pub fn is_from_leader(&self) -> bool {
        matches!(
            self.body,
            Body::Append(_) | Body::Heartbeat(_) | Body::InstallSnapshot(_)
        )
    }
}
