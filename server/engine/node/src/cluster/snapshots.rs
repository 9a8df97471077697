//! Decides when and how a node takes a snapshot. It dumps a small lock table itself. For a large one,
//! another thread replays the log onto the previous snapshot, and the checksums must agree.

use super::replica::{Checksum, Replica};
use super::snapshot_file;
use super::values::{Compacted, NodeSettings, SnapshotPolicy};
use crate::fields::hex;
use crate::formats_gen::SECTOR_BYTES;
use crate::raft::core::Raft;
use crate::raft::messages::Entry;

/// The snapshot in progress.
struct Begun {
    index: u64,
    checksum: Checksum,
    /// Its file, if the node has dumped the table itself. The entry may not be on disk yet.
    copy: Option<Vec<u8>>,
}

pub struct Snapshots {
    pub is_requested: bool,
    /// The reason to stop, if the state rebuilt from the log differs from the live lock table.
    pub diverged: Option<String>,
    pub compacted: Option<Compacted>,
    policy: SnapshotPolicy,
    /// This node's slot and the number of slots, which stagger the nodes' snapshots.
    turn: (usize, usize),
    entries: usize,
    bytes: usize,
    /// An estimate of the disk space of the entries since the last snapshot.
    log_bytes: usize,
    file_bytes: usize,
    begun: Option<Begun>,
    /// Whether the other thread is at work.
    is_making: bool,
    is_short_of_room: bool,
    is_file_bad: bool,
}

impl Snapshots {
    /// `file_bytes` is the size of the latest snapshot file, or 0 if there is none.
    pub fn new(settings: &NodeSettings, file_bytes: usize) -> Self {
        let mut snapshots = Snapshots {
            is_requested: false,
            diverged: None,
            compacted: None,
            policy: settings.policy,
            turn: (settings.slot.into(), settings.slots()),
            entries: 0,
            bytes: 0,
            log_bytes: 0,
            file_bytes,
            begun: None,
            is_making: false,
            is_short_of_room: false,
            is_file_bad: false,
        };
        if file_bytes == 0 {
            snapshots.begin_count();
        }
        snapshots
    }

    fn begin_count(&mut self) {
        let (slot, slots) = self.turn;
        (self.entries, self.bytes) = (self.policy.entries * slot / slots, self.policy.bytes * slot / slots);
        self.log_bytes = 0;
    }

    /// Record whether the disk is full. If it is, a snapshot frees some space.
    pub fn disk_full(&mut self, is_full: bool) {
        self.is_short_of_room = is_full;
        self.is_requested |= is_full;
    }

    /// Replace the file of the snapshot at `index` from memory. Return false if that is done or under way.
    pub fn file_is_bad(&mut self, raft: &Raft, replica: &Replica, index: u64) -> bool {
        if self.is_file_bad || raft.snapshot.as_ref().is_none_or(|snapshot| snapshot.index != index) {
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
        self.log_bytes = self.log_bytes.saturating_add(entry.size().max(SECTOR_BYTES));
    }

    /// Record that a snapshot from the leader has replaced the lock table.
    pub fn installed(&mut self, file_bytes: usize) {
        (self.file_bytes, self.begun, self.is_file_bad) = (file_bytes, None, false);
        self.begin_count();
    }

    pub fn is_under_way(&self) -> bool {
        self.begun.is_some()
    }

    /// Start a snapshot if one is due, or continue the one in progress. Return the entry at which the
    /// other thread must make one, if any.
    pub fn advance(&mut self, raft: &mut Raft, replica: &Replica) -> Option<u64> {
        let has_copy = self.begun.as_ref().is_some_and(|begun| begun.copy.is_some());
        if self.is_making && !has_copy && self.bytes >= self.policy.bytes_max {
            // The thread can't keep up with the log. Its result will be discarded.
            self.begin(raft, replica, true);
        } else if self.begun.is_none() && self.is_due() && replica.index > raft.snapshot_index() && !self.is_making {
            self.begin(raft, replica, self.policy.copy_cost.is_some_and(|cost| replica.copy_cost() <= cost));
        }
        let begun = self.begun.as_mut().filter(|begun| begun.index <= raft.stable_index())?;
        let index = begun.index;
        let Some(file) = begun.copy.take() else {
            return (!std::mem::replace(&mut self.is_making, true)).then_some(index);
        };
        self.compact(raft, index, file);
        None
    }

    fn is_due(&self) -> bool {
        let policy = &self.policy;
        let has_grown = self.entries >= policy.entries || self.bytes >= policy.bytes;
        let is_worth_it = has_grown && self.log_bytes >= policy.files.saturating_mul(self.file_bytes);
        is_worth_it || self.is_requested || self.bytes >= policy.bytes_max
    }

    fn begin(&mut self, raft: &Raft, replica: &Replica, is_from_memory: bool) {
        let copy = is_from_memory.then(|| snapshot_file::encode(replica, raft.history.at(replica.index)));
        self.begun = Some(Begun { index: replica.index, checksum: replica.checksum, copy });
        (self.entries, self.bytes, self.log_bytes, self.is_requested) = (0, 0, 0, false);
    }

    /// Handle the other thread's result, which is None if it has failed.
    pub fn made(&mut self, raft: &mut Raft, index: u64, result: Option<(Vec<u8>, Checksum)>) {
        self.is_making = false;
        // A newer snapshot may have been installed or begun in the meantime.
        match (self.begun.take_if(|begun| begun.index == index && begun.copy.is_none()), result) {
            (Some(begun), Some((file, checksum))) if checksum == begun.checksum => self.compact(raft, index, file),
            (Some(begun), Some((_, checksum))) => {
                let (replayed, own) = (hex(&checksum), hex(&begun.checksum));
                self.diverged =
                    Some(format!("replaying the log to entry {index} gave {replayed}, but this node has {own}"));
            }
            _ => {}
        }
    }

    fn compact(&mut self, raft: &mut Raft, index: u64, file: Vec<u8>) {
        (self.begun, self.file_bytes, self.is_file_bad) = (None, file.len(), false);
        let snapshot = raft.compact(index, self.trailing(raft, index));
        self.compacted = Some(Compacted { snapshot, file: file.into(), base_index: raft.log.base_index() });
    }

    /// Return how many entries to keep, so that followers that lag a little need no snapshot.
    fn trailing(&self, raft: &Raft, index: u64) -> u64 {
        if self.is_short_of_room {
            return 0;
        }
        let (first, mut size) = (raft.log.base_index().max(index.saturating_sub(self.policy.trailing)) + 1, 0);
        let kept = raft.log.slice(first, index).iter().rev().take_while(|entry| {
            size += entry.size();
            size <= self.policy.trailing_bytes
        });
        kept.count() as u64
    }
}
