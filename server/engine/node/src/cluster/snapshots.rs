//! Decides when and how a node takes a snapshot. It copies its lock table itself: the waiters and connections at
//! once, and the tickets in steps between its turns. If the first step would take long, another thread replays the log
//! onto the previous snapshot instead, and the checksums must agree. If that thread fails, or is late and the first
//! step is still quick, the node copies the table after all.

use ticketing_table::deadlines::NEVER;

use super::log_room::{LogRoom, DUE, LATE};
use super::replica::{Checksum, Replica};
use super::snapshot_file::Copy;
use super::values::{Compacted, NodeSettings, SnapshotPolicy};
use crate::fields::hex;
use crate::raft::core::Raft;
use crate::raft::messages::{Entry, Snapshot};
use crate::SECOND;

/// A step of up to this many times `SnapshotPolicy::copy_cost` is too short to cause an election.
const QUICK_COSTS: usize = 5;
const RETRY_NS: u64 = SECOND;

/// The snapshot in progress.
struct Begun {
    index: u64,
    checksum: Checksum,
    /// See `LogRoom::position`.
    position: u64,
    /// Its file, if the node copies the table itself. The entry may not be on disk yet.
    copy: Option<Copy>,
}

pub struct Snapshots {
    pub is_requested: bool,
    /// The reason to stop, if the state rebuilt from the log differs from the live lock table.
    pub diverged: Option<String>,
    pub compacted: Option<Compacted>,
    pub room: LogRoom,
    /// When to store the latest snapshot again, if storing it has failed.
    pub retry_ns: u64,
    policy: SnapshotPolicy,
    /// This node's slot and the number of slots, which stagger the nodes' snapshots.
    turn: (usize, usize),
    entries: usize,
    bytes: usize,
    /// The log's position when the last snapshot was begun.
    counted_from: u64,
    file_bytes: usize,
    begun: Option<Begun>,
    /// Whether the other thread is at work.
    is_making: bool,
    /// The latest snapshot and its position in the log, until it is on disk.
    unstored: Option<(Compacted, u64)>,
    is_short_of_room: bool,
    /// Whether the stored log may be unreadable, so that no snapshot can build on it.
    is_log_bad: bool,
    is_file_bad: bool,
}

impl Snapshots {
    /// `file_bytes` is the size of the latest snapshot file, or 0 if there is none. `stored_index` ends the log.
    pub fn new(settings: &NodeSettings, file_bytes: usize, stored_index: u64) -> Self {
        let mut snapshots = Snapshots {
            is_requested: false,
            diverged: None,
            compacted: None,
            room: LogRoom::new(settings.policy, file_bytes, stored_index),
            retry_ns: NEVER,
            policy: settings.policy,
            turn: (settings.slot.into(), settings.slots()),
            entries: 0,
            bytes: 0,
            counted_from: 0,
            file_bytes,
            begun: None,
            is_making: false,
            unstored: None,
            is_short_of_room: false,
            is_log_bad: false,
            is_file_bad: false,
        };
        if file_bytes == 0 {
            snapshots.begin_count();
        }
        snapshots
    }

    fn begin_count(&mut self) {
        let (slot, slots) = self.turn;
        (self.entries, self.bytes) = (
            self.policy.entries * slot / slots,
            self.policy.bytes * slot / slots,
        );
        self.counted_from = self.room.position;
    }

    /// Record whether the disk is full. If it is, a snapshot frees some space.
    pub fn disk_full(&mut self, is_full: bool) {
        self.is_short_of_room = is_full;
    }

    /// Make the next snapshot from memory, and keep no entries behind it.
    pub fn log_is_bad(&mut self) {
        self.is_log_bad = true;
    }

    /// Replace the whole log with a snapshot from memory. Return false if that is under way.
    pub fn replace_log(&mut self, raft: &Raft, replica: &mut Replica) -> bool {
        if std::mem::replace(&mut self.is_log_bad, true) && self.has_copy() {
            return false;
        }
        self.begin(raft, replica, true);
        true
    }

    /// The disk space that the next snapshot may need, or None if it would free nothing.
    pub fn reserved_bytes(&self, raft: &Raft, replica: &Replica) -> Option<usize> {
        let frees_some = self.unstored.is_some() || replica.index > raft.log.base_index();
        frees_some.then(|| self.file_bytes.max(replica.most_bytes()))
    }

    /// Replace the file of the snapshot at `index` from memory. Return false if that is done or under way.
    pub fn file_is_bad(&mut self, raft: &Raft, replica: &mut Replica, index: u64) -> bool {
        if self.is_file_bad
            || raft
                .snapshot
                .as_ref()
                .is_none_or(|snapshot| snapshot.index != index)
        {
            return false;
        }
        self.is_file_bad = true;
        self.begin(raft, replica, true);
        true
    }

    /// Count an applied entry towards the next snapshot.
    pub fn count(&mut self, entry: &Entry) {
        self.entries += 1;
        self.bytes = self.bytes.saturating_add(entry.size());
        self.room.count(entry);
    }

    /// Record that a snapshot from the leader has replaced the lock table.
    pub fn installed(&mut self, file_bytes: usize) {
        (self.file_bytes, self.begun, self.unstored, self.retry_ns) =
            (file_bytes, None, None, NEVER);
        (self.is_file_bad, self.is_log_bad) = (false, false);
        self.room.cover(self.room.position, file_bytes);
        self.begin_count();
    }

    pub fn is_under_way(&self) -> bool {
        self.begun.is_some()
    }

    /// Return whether `advance` has more steps to take.
    pub fn is_copying(&self) -> bool {
        self.begun
            .as_ref()
            .and_then(|begun| begun.copy.as_ref())
            .is_some_and(|copy| !copy.is_complete)
    }

    fn has_copy(&self) -> bool {
        self.begun
            .as_ref()
            .is_some_and(|begun| begun.copy.is_some())
    }

    /// Start a snapshot if one is due, or continue the one in progress. Return the entry at which the
    /// other thread must make one, if any.
    pub fn advance(&mut self, raft: &mut Raft, replica: &mut Replica, now: u64) -> Option<u64> {
        if !self.has_copy() {
            self.begin_if_due(raft, replica);
        }
        if self.begun.is_none() && now >= self.retry_ns {
            (self.compacted, self.retry_ns) =
                (self.unstored.clone().map(|(compacted, _)| compacted), NEVER);
        }
        let Begun {
            index,
            position,
            ref mut copy,
            ..
        } = *self.begun.as_mut()?;
        let is_stable = index <= raft.stable_index();
        let Some(copy) = copy else {
            return (is_stable && !std::mem::replace(&mut self.is_making, true)).then_some(index);
        };
        if !copy.is_complete {
            copy.step(replica, self.policy.step_bytes);
        }
        if copy.is_complete && is_stable {
            let file = std::mem::take(&mut copy.file);
            self.compact(raft, index, position, file);
        }
        None
    }

    fn begin_if_due(&mut self, raft: &Raft, replica: &mut Replica) {
        let (eighths, is_unstored) = (self.room.eighths(), self.unstored.is_some());
        let can_copy = |costs| {
            self.policy
                .copy_cost
                .is_some_and(|cost| replica.copy_cost() <= costs * cost)
        };
        if self.is_short_of_room && !is_unstored && replica.index > raft.log.base_index() {
            // The node serves nobody, so a long step does no harm.
            self.begin(raft, replica, true);
        } else if self.is_making || self.begun.is_some() {
            // The thread can't keep up with the log. Its result will be discarded.
            if eighths >= LATE && !is_unstored && can_copy(QUICK_COSTS) {
                self.begin(raft, replica, true);
            }
        } else if replica.index > raft.snapshot_index()
            && (self.is_requested || (!is_unstored && (eighths >= DUE || self.has_grown())))
        {
            let is_from_memory =
                self.is_log_bad || can_copy(if eighths >= LATE { QUICK_COSTS } else { 1 });
            // Storing a snapshot deletes the log that a replay would read.
            if is_from_memory || !is_unstored || self.retry_ns != NEVER {
                self.begin(raft, replica, is_from_memory);
            }
        }
    }

    fn has_grown(&self) -> bool {
        let policy = &self.policy;
        let is_worth_it =
            self.room.position - self.counted_from >= policy.files as u64 * self.file_bytes as u64;
        is_worth_it && (self.entries >= policy.entries || self.bytes >= policy.bytes)
    }

    fn begin(&mut self, raft: &Raft, replica: &mut Replica, is_from_memory: bool) {
        let copy = is_from_memory.then(|| Copy::begin(replica, raft.history.at(replica.index)));
        let position = self.room.position;
        self.begun = Some(Begun {
            index: replica.index,
            checksum: replica.checksum,
            position,
            copy,
        });
        (
            self.entries,
            self.bytes,
            self.counted_from,
            self.is_requested,
        ) = (0, 0, position, false);
    }

    /// Handle the other thread's result, which is None if it has failed. Return whether it was still wanted.
    pub fn made(
        &mut self,
        raft: &mut Raft,
        index: u64,
        result: Option<(Vec<u8>, Checksum)>,
    ) -> bool {
        self.is_making = false;
        // A newer snapshot may have been installed or begun in the meantime.
        let Some(begun) = self
            .begun
            .take_if(|begun| begun.index == index && begun.copy.is_none())
        else {
            return false;
        };
        match result {
            Some((file, checksum)) if checksum == begun.checksum => {
                self.compact(raft, index, begun.position, file)
            }
            Some((_, checksum)) => {
                let (replayed, own) = (hex(&checksum), hex(&begun.checksum));
                self.diverged = Some(format!(
                    "replaying the log to entry {index} gave {replayed}, but this node has {own}"
                ));
            }
            None => self.log_is_bad(),
        }
        true
    }

    fn compact(&mut self, raft: &mut Raft, index: u64, position: u64, file: Vec<u8>) {
        let snapshot = raft.compact(index, self.trailing(raft, index));
        (
            self.begun,
            self.file_bytes,
            self.is_file_bad,
            self.is_log_bad,
        ) = (None, file.len(), false, false);
        let compacted = Compacted {
            snapshot,
            file: file.into(),
            base_index: raft.log.base_index(),
        };
        (self.unstored, self.retry_ns) = (Some((compacted.clone(), position)), NEVER);
        self.compacted = Some(compacted);
    }

    /// Record that a snapshot is on disk, or that there was no room for it.
    pub fn written(&mut self, snapshot: &Snapshot, is_stored: bool, now: u64) {
        let Some(&(_, position)) = self
            .unstored
            .as_ref()
            .filter(|(it, _)| it.snapshot == *snapshot)
        else {
            return;
        };
        if is_stored {
            self.room.cover(position, self.file_bytes);
            self.unstored = None;
        }
        self.retry_ns = if is_stored { NEVER } else { now + RETRY_NS };
    }

    /// Return how many entries to keep, so that followers that lag a little need no snapshot.
    fn trailing(&self, raft: &Raft, index: u64) -> u64 {
        if self.is_short_of_room || self.is_log_bad {
            return 0;
        }
        let (first, mut size) = (
            raft.log
                .base_index()
                .max(index.saturating_sub(self.policy.trailing))
                + 1,
            0,
        );
        let kept = raft
            .log
            .slice(first, index)
            .iter()
            .rev()
            .take_while(|entry| {
                size += entry.size();
                size <= self.policy.trailing_bytes
            });
        kept.count() as u64
    }
}
