//! Keeps a node's log within its limit, by throttling it while a snapshot is late.
//!
//! The limit applies to the applied entries that no stored snapshot covers. The other entries are
//! bounded by Raft's windows and the backlog, and no snapshot could free them. See "Why the log has
//! a limit" in docs/internals/reasons.md.

use std::collections::VecDeque;

use super::values::SnapshotPolicy;
use crate::SECOND;
use crate::formats_gen::SECTOR_BYTES;
use crate::raft::messages::Entry;

// Thresholds of the log's disk usage, in eighths of its limit.

/// A snapshot begins, at the latest.
pub const SNAPSHOT_DUE: u64 = 4;
/// The node accepts a longer pause to copy the table from memory, instead of waiting for a replay.
pub const SNAPSHOT_LATE: u64 = 5;
/// Proposals and acknowledgements are delayed.
pub const THROTTLED: u64 = 6;
/// The node logs a warning.
pub const NEARLY_FULL: u64 = 7;
/// The node acts as if its disk were full.
pub const FULL: u64 = 8;
/// A throttled log grows at the rate that would use up its free space in this time.
const THROTTLE_HORIZON_NS: u64 = 15 * SECOND;
/// The rate stops falling once the limit divided by this is free, so that renewals get through.
const MIN_FREE_DIVISOR: u64 = 64;
/// The allowance for what the log on disk adds to each entry.
const RECORD_BYTES: u64 = 64;
/// The most that the log adds to the entries of one write, for its header and padding.
const GROUP_BYTES: u64 = SECTOR_BYTES as u64 + 128;

/// An estimate of the log's disk usage, which is `position - covered`. All sizes are in bytes.
pub struct LogUsage {
    /// The disk space of all entries that this process has applied. It never falls.
    pub position: u64,
    /// Before this time, a leader proposes no requests, and a follower acknowledges no entries.
    pub throttled_until_ns: u64,
    policy: SnapshotPolicy,
    /// The last entry that was on disk when this process started.
    stored_index: u64,
    /// The last entry of each write that has not been applied yet.
    group_ends: VecDeque<u64>,
    /// The `position` up to which the stored snapshot covers the log.
    covered: u64,
    /// The disk usage at which the log counts as full.
    limit: u64,
}

/// Return a limit that is at least twice the growth that `SnapshotPolicy::files` asks for.
fn limit_for(policy: &SnapshotPolicy, file_bytes: usize) -> u64 {
    (policy.log_bytes as u64).max(2 * policy.files as u64 * file_bytes as u64)
}

impl LogUsage {
    /// `file_bytes` is the size of the stored snapshot, or 0 if there is none. `stored_index` ends
    /// the log.
    pub fn new(policy: SnapshotPolicy, file_bytes: usize, stored_index: u64) -> Self {
        let limit = limit_for(&policy, file_bytes);
        LogUsage {
            position: 0,
            throttled_until_ns: 0,
            policy,
            stored_index,
            group_ends: VecDeque::new(),
            covered: 0,
            limit,
        }
    }

    /// How many more bytes the log may take.
    pub fn free_bytes(&self) -> u64 {
        self.limit.saturating_sub(self.position - self.covered)
    }

    /// The disk usage in eighths of the limit, rounded down. It can exceed `FULL`.
    pub fn used_eighths(&self) -> u64 {
        FULL * (self.position - self.covered) / self.limit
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
            .pop_front_if(|end| *end <= entry.index)
            .is_some()
        {
            self.position += GROUP_BYTES;
        }
    }

    /// Record that a snapshot is stored, which was begun at this `position`.
    pub fn cover(&mut self, position: u64, file_bytes: usize) {
        self.covered = position;
        self.throttled_until_ns = 0;
        // If the table has shrunk, the entries since the snapshot must not exceed the new limit.
        let kept = self.limit.min(2 * (self.position - position));
        self.limit = limit_for(&self.policy, file_bytes).max(kept);
    }

    /// Note a write. If the log is throttled, delay the next one in proportion to its size.
    pub fn saved(&mut self, entries: &[Entry], now: u64) {
        self.group_ends
            .extend(entries.last().map(|entry| entry.index));
        if self.used_eighths() >= THROTTLED {
            let size = GROUP_BYTES
                + entries
                    .iter()
                    .map(|entry| entry.size() as u64 + RECORD_BYTES)
                    .sum::<u64>();
            let free_bytes = self.free_bytes().max(self.limit / MIN_FREE_DIVISOR);
            self.throttled_until_ns = self.throttled_until_ns.max(now)
                + size.saturating_mul(THROTTLE_HORIZON_NS) / free_bytes;
        }
    }
}
