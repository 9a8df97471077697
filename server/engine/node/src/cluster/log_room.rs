//! Keeps a node's log within its limit, by slowing it down while a snapshot is late.
//!
//! The limit applies to the applied entries that no stored snapshot covers. The other entries are bounded by
//! Raft's windows and the backlog, and no snapshot could free them. See "Why the log has a limit" in
//! docs/internals/reasons.md.

use std::collections::VecDeque;

use super::values::SnapshotPolicy;
use crate::formats_gen::SECTOR_BYTES;
use crate::raft::messages::Entry;
use crate::SECOND;

// How much of the limit is used, in eighths.
pub const DUE: u64 = 4;
pub const LATE: u64 = 5;
pub const SLOWED: u64 = 6;
pub const NEARLY_FULL: u64 = 7;
pub const FULL: u64 = 8;
/// A slowed log grows at the rate that would use up its remaining room in this time.
const LASTS_NS: u64 = 15 * SECOND;
/// The rate stops falling at this part of the limit, because renewals must still get through.
const LEAST_ROOM_PART: u64 = 64;
const RECORD_BYTES: u64 = 64;
/// The most that the log adds to the entries of one write, for its header and padding.
const GROUP_BYTES: u64 = SECTOR_BYTES as u64 + 128;

pub struct LogRoom {
    /// The disk space of all entries that this process has applied.
    pub position: u64,
    /// The node takes no new entries before this time.
    pub until_ns: u64,
    policy: SnapshotPolicy,
    stored_index: u64,
    /// The last entry of each write that has not been applied yet.
    group_ends: VecDeque<u64>,
    covered: u64,
    limit: u64,
}

fn limit_for(policy: &SnapshotPolicy, file_bytes: usize) -> u64 {
    (policy.log_bytes as u64).max(2 * policy.files as u64 * file_bytes as u64)
}

impl LogRoom {
    /// `file_bytes` is the size of the stored snapshot, or 0 if there is none. `stored_index` ends the log.
    pub fn new(policy: SnapshotPolicy, file_bytes: usize, stored_index: u64) -> Self {
        let limit = limit_for(&policy, file_bytes);
        LogRoom {
            position: 0,
            until_ns: 0,
            policy,
            stored_index,
            group_ends: VecDeque::new(),
            covered: 0,
            limit,
        }
    }

    /// How many more bytes the log may take.
    pub fn left(&self) -> u64 {
        self.limit.saturating_sub(self.position - self.covered)
    }

    /// How much of the limit is used.
    pub fn eighths(&self) -> u64 {
        8 * (self.position - self.covered) / self.limit
    }

    /// Count an applied entry.
    pub fn count(&mut self, entry: &Entry) {
        self.position += entry.size() as u64 + RECORD_BYTES;
        if entry.index <= self.stored_index {
            // An earlier process may have written each entry alone.
            self.position += GROUP_BYTES;
        }
        while self
            .group_ends
            .front()
            .is_some_and(|&end| end <= entry.index)
        {
            self.group_ends.pop_front();
            self.position += GROUP_BYTES;
        }
    }

    /// Record that a snapshot is stored, which was begun at this `position`.
    pub fn cover(&mut self, position: u64, file_bytes: usize) {
        (self.covered, self.until_ns) = (position, 0);
        // If the table has shrunk, the entries since the snapshot must not exceed the new limit.
        self.limit =
            limit_for(&self.policy, file_bytes).max(self.limit.min(2 * (self.position - position)));
    }

    /// Note a write. If the log is slowed, delay the next entries for as long as these take.
    pub fn saved(&mut self, entries: &[Entry], now: u64) {
        self.group_ends
            .extend(entries.last().map(|entry| entry.index));
        if self.eighths() >= SLOWED {
            let size = GROUP_BYTES
                + entries
                    .iter()
                    .map(|entry| entry.size() as u64 + RECORD_BYTES)
                    .sum::<u64>();
            let room = self.left().max(self.limit / LEAST_ROOM_PART);
            self.until_ns = self.until_ns.max(now) + size.saturating_mul(LASTS_NS) / room;
        }
    }
}
