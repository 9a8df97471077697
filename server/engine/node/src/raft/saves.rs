//! Tracks pending disk writes (saves), and records which entries are safely on disk.

use std::collections::VecDeque;

use super::messages::{Entry, HardState, Snapshot};

/// Data to write to disk. The driver calls `synced(number)` once all of it is there.
#[derive(Clone, Debug)]
pub struct Save {
    /// Counts from 1 after each start. Saves must be written in this order.
    pub number: u64,
    /// The term and vote, if they have changed.
    pub hard_state: Option<HardState>,
    /// A snapshot from the leader, which replaces all previously saved entries.
    pub snapshot: Option<Snapshot>,
    /// These replace any existing entries at or after the first one's index.
    pub entries: Vec<Entry>,
}

/// A save that the driver has got, but not yet synced.
struct Pending {
    number: u64,
    /// The first and last index that the save writes, if it writes any.
    range: Option<(u64, u64)>,
    begun_ns: u64,
}

pub struct Saves {
    /// All entries up to this index are on disk.
    pub stable_index: u64,
    /// The number of the last save that was handed to the driver.
    pub submitted: u64,
    /// The number of the last save that is on disk.
    pub done: u64,
    /// The saves after `done`, oldest first.
    pending: VecDeque<Pending>,
}

impl Saves {
    pub fn new(stable_index: u64) -> Self {
        Saves {
            stable_index,
            submitted: 0,
            done: 0,
            pending: VecDeque::new(),
        }
    }

    /// Return the age of the oldest pending write, or 0 if none is pending.
    pub fn waited_ns(&self, now_ns: u64) -> u64 {
        self.pending
            .front()
            .map_or(0, |save| now_ns.saturating_sub(save.begun_ns))
    }

    /// Number a new save. The entries that it overwrites no longer count as synced.
    pub fn submit(
        &mut self,
        hard_state: Option<HardState>,
        snapshot: Option<Snapshot>,
        entries: Vec<Entry>,
        now_ns: u64,
    ) -> Save {
        self.submitted += 1;
        let mut range = entries
            .first()
            .zip(entries.last())
            .map(|(first, last)| (first.index, last.index));
        if let Some(Snapshot { index, .. }) = snapshot {
            range = Some((index, range.map_or(index, |(_, last)| index.max(last))));
        }
        if let Some((first, _)) = range {
            self.stable_index = self.stable_index.min(first - 1);
        }
        self.pending.push_back(Pending {
            number: self.submitted,
            range,
            begun_ns: now_ns,
        });
        Save {
            number: self.submitted,
            hard_state,
            snapshot,
            entries,
        }
    }

    /// Record that all saves up to `number` are on disk.
    pub fn synced(&mut self, number: u64) {
        assert!(
            number <= self.submitted,
            "save {number} was never requested; the last one is {}",
            self.submitted
        );
        self.done = self.done.max(number);
        let count = self.pending.partition_point(|save| save.number <= number);
        let written = self
            .pending
            .drain(..count)
            .filter_map(|save| save.range)
            .next_back();
        let mut stable_index = written.map_or(self.stable_index, |(_, last)| last);
        // An entry that a pending save supersedes isn't safe on disk, even if its contents stay the
        // same.
        for (first, _) in self.pending.iter().filter_map(|save| save.range) {
            stable_index = stable_index.min(first - 1);
        }
        self.stable_index = stable_index;
    }
}
