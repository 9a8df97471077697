//! The in-memory log: every entry since the last compaction, synced or not.
//!
//! To bound memory, the payloads of old entries are *evicted*, and then exist only on disk.

use super::messages::{BATCH, Entry, Payload, Snapshot};

/// The entries from `base_index + 1` to `last_index`.
///
/// # Invariants
///
/// - Indexes have no gaps, and terms never decrease, from the base onwards. Entries come from disks
///   and peers, so `append` checks this in every build.
/// - `base_index <= evicted_to <= last_index()`.
pub struct Log {
    /// The index of the *base*: the last compacted entry, or 0. A snapshot covers at least this
    /// much.
    base_index: u64,
    /// The base's term, for the consistency check of an `Append` that follows it.
    base_term: u64,
    /// The base's cluster time.
    base_stamp: u64,
    entries: Vec<Entry>,
    /// `evict` has passed the entries up to this index.
    evicted_to: u64,
    /// The size of the payloads after `evicted_to`, whether or not they are in memory.
    cached_bytes: usize,
}

impl Log {
    /// Create an empty log that starts after a snapshot.
    pub fn new(base: &Snapshot) -> Self {
        let Snapshot {
            index, term, stamp, ..
        } = *base;
        Log {
            base_index: index,
            base_term: term,
            base_stamp: stamp,
            entries: Vec::new(),
            evicted_to: index,
            cached_bytes: 0,
        }
    }

    pub fn base_index(&self) -> u64 {
        self.base_index
    }

    pub fn base_term(&self) -> u64 {
        self.base_term
    }

    pub fn last_index(&self) -> u64 {
        self.base_index + self.entries.len() as u64
    }

    pub fn last_term(&self) -> u64 {
        self.entries
            .last()
            .map_or(self.base_term, |entry| entry.term)
    }

    pub fn last_stamp(&self) -> u64 {
        self.entries
            .last()
            .map_or(self.base_stamp, |entry| entry.stamp)
    }

    /// Return how many entries the log has up to `index`.
    fn count_to(&self, index: u64) -> usize {
        index
            .saturating_sub(self.base_index)
            .min(self.entries.len() as u64) as usize
    }

    /// Return None if `index` is below `base_index` or above `last_index`.
    pub fn term(&self, index: u64) -> Option<u64> {
        if index == self.base_index {
            return Some(self.base_term);
        }
        (self.base_index < index && index <= self.last_index())
            .then(|| self.entries[self.count_to(index) - 1].term)
    }

    /// Return the cluster time at `index`, which must be the base or in the log.
    pub fn stamp(&self, index: u64) -> u64 {
        if index == self.base_index {
            return self.base_stamp;
        }
        self.slice(index, index)[0].stamp
    }

    /// Return the entries from `first` to `last`, which may lie beyond the end.
    pub fn slice(&self, first: u64, last: u64) -> &[Entry] {
        assert!(
            first > self.base_index,
            "entry {first} is compacted, the base is {}",
            self.base_index
        );
        let begin = self.count_to(first - 1);
        &self.entries[begin..self.count_to(last).max(begin)]
    }

    pub fn slice_from(&self, first: u64) -> &[Entry] {
        self.slice(first, u64::MAX)
    }

    /// Return the entries from `first` on that fit into `limit_bytes`, but at least one if there is
    /// any.
    pub fn slice_within(&self, first: u64, limit_bytes: usize) -> &[Entry] {
        let entries = self.slice_from(first);
        let mut size = 0;
        for (count, entry) in entries.iter().enumerate() {
            size += entry.size();
            if size > limit_bytes {
                return &entries[..count.max(1)];
            }
        }
        entries
    }

    pub fn append(&mut self, entry: Entry) -> Result<(), String> {
        let (index, term) = (self.last_index(), self.last_term());
        // The index after the last one must fit into a `u64`.
        if index.checked_add(1) != Some(entry.index) || entry.index == u64::MAX || entry.term < term
        {
            return Err(format!(
                "entry {} of term {} doesn't follow {index} of term {term}",
                entry.index, entry.term
            ));
        }
        self.cached_bytes += entry.payload.length();
        self.entries.push(entry);
        Ok(())
    }

    /// Remove all entries from `index` onwards.
    pub fn truncate(&mut self, index: u64) {
        assert!(
            index > self.base_index,
            "can't truncate at {index}, the base is {}",
            self.base_index
        );
        self.entries.truncate(self.count_to(index - 1));
        self.count_cache();
        self.check_invariants();
    }

    /// Drop the entries up to `index`, unless they have already been dropped.
    pub fn compact(&mut self, index: u64) {
        if index <= self.base_index {
            return;
        }
        let term = self.term(index).expect("an entry to compact to");
        let stamp = self.stamp(index);
        self.entries.drain(..self.count_to(index));
        self.entries.shrink_to(2 * self.entries.len());
        self.base_index = index;
        self.base_term = term;
        self.base_stamp = stamp;
        self.count_cache();
        self.check_invariants();
    }

    fn count_cache(&mut self) {
        self.evicted_to = self.evicted_to.clamp(self.base_index, self.last_index());
        self.cached_bytes = self
            .slice_from(self.evicted_to + 1)
            .iter()
            .map(|entry| entry.payload.length())
            .sum();
    }

    /// Evict the oldest payloads until `kept_bytes` are left, but none after entry `last`. The
    /// entries up to `last` must be applied and synced, because only those never change.
    pub fn evict(&mut self, last: u64, kept_bytes: usize) {
        while self.cached_bytes > kept_bytes && self.evicted_to < last {
            let position = self.count_to(self.evicted_to);
            let entry = &mut self.entries[position];
            self.cached_bytes -= entry.payload.length();
            if entry.kind == BATCH {
                entry.payload = Payload::evicted(entry.payload.length());
            }
            self.evicted_to += 1;
        }
        self.check_invariants();
    }

    /// `append` checks each new entry, so it is enough to check the start of the log here.
    fn check_invariants(&self) {
        if let Some(first) = self.entries.first() {
            debug_assert!(
                first.index == self.base_index + 1 && first.term >= self.base_term,
                "the entries continue from the base"
            );
        }
        debug_assert!(
            (self.base_index..=self.last_index()).contains(&self.evicted_to),
            "eviction stays within the log"
        );
    }

    /// Return whether another log, which ends as given, is at least as up to date as this one.
    pub fn is_up_to_date(&self, last_index: u64, last_term: u64) -> bool {
        (last_term, last_index) >= (self.last_term(), self.last_index())
    }

    /// Return the index of the first of `entries` that isn't in this log.
    pub fn first_conflict(&self, entries: &[Entry]) -> Option<u64> {
        let is_missing = |entry: &&Entry| {
            self.term(entry.index) != Some(entry.term) && entry.index > self.base_index
        };
        entries.iter().find(is_missing).map(|entry| entry.index)
    }

    /// Return the last entry at or before `index` whose term is no higher than `term`. If another
    /// log has `term` at `index`, the two logs can't match beyond that entry.
    pub fn last_at_most(&self, index: u64, term: u64) -> u64 {
        if index <= self.base_index {
            return index;
        }
        index.min(self.base_index + self.entries.partition_point(|entry| entry.term <= term) as u64)
    }
}
