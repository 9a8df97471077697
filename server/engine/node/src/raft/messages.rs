//! Raft message types and persistent data types.

use std::sync::Arc;

use super::configuration::Configuration;
pub use crate::formats_gen::{
    COPIED_TERM, ENTRY_ADD as ADD, ENTRY_BATCH as BATCH, ENTRY_FOUND as FOUND, ENTRY_NOOP as NOOP,
    ENTRY_REMOVE as REMOVE,
};

/// The per-entry overhead, which counts towards flow control and size limits.
pub const ENTRY_OVERHEAD_BYTES: usize = 32;

/// An entry's payload. That of a `BATCH` may be evicted, which leaves only its length: Raft never reads
/// it, and `storage::reader` can fetch it from the disk.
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

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct HardState {
    pub term: u64,
    pub vote: Option<u64>,
}

/// A snapshot's Raft metadata.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot {
    pub index: u64,
    pub term: u64,
    pub stamp: u64,
    pub configuration: Configuration,
}

#[derive(Clone, Debug)]
pub struct Append {
    pub prev_index: u64,
    pub prev_term: u64,
    pub entries: Vec<Entry>,
    pub commit: u64,
    pub round: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct AppendReply {
    pub accepted: bool,
    pub index: u64,
    pub hint_index: u64,
    pub hint_term: u64,
    pub round: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Heartbeat {
    pub commit: u64,
    pub round: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct HeartbeatReply {
    pub round: u64,
    pub received: Option<u64>,
    pub has_given_way: bool,
    pub is_receiving: bool,
    /// How much longer than usual the sender promises to neither vote nor stand.
    pub extra_ms: u16,
}

#[derive(Clone, Copy, Debug)]
pub struct VoteRequest {
    pub pre: bool,
    pub last_index: u64,
    pub last_term: u64,
    pub transfer: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct VoteReply {
    pub campaign: u64,
    pub pre: bool,
    pub granted: bool,
}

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
    TimeoutNow,
    Reverted,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub sender: u64,
    pub to: u64,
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
