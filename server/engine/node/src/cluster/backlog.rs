//! The committed entries that a node has yet to apply.
//!
//! A turn applies only a limited amount of work, so entries can pile up. A follower then withholds
//! its acknowledgements, which fills the leader's window of entries in flight.

use std::collections::VecDeque;

use crate::raft::messages::{AppendReply, Body, Entry, Message};

/// A follower acknowledges no entries while its backlog is larger.
const BYTES_MAX: usize = 4 << 20;

/// A queue between Raft and the replica.
///
/// # Invariants
///
/// - The entries have consecutive indexes.
/// - They leave only from the front, so one whose payload is still on disk holds up all later ones.
pub struct Backlog {
    entries: VecDeque<Entry>,
    /// The entries up to this index were on disk at the start, and don't count towards the limit.
    /// Otherwise, a node that replays its log after a restart would be of no use to the leader.
    stored_index: u64,
    /// The total size of the entries after `stored_index`.
    bytes: usize,
    /// Whether the payloads of the first entries are being read from the disk.
    is_reading: bool,
}

impl Backlog {
    pub fn new(stored_index: u64) -> Self {
        Backlog {
            entries: VecDeque::new(),
            stored_index,
            bytes: 0,
            is_reading: false,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether `take` would return an entry.
    pub fn is_ready(&self) -> bool {
        self.entries
            .front()
            .is_some_and(|entry| entry.payload.cached().is_some())
    }

    fn counted(&self, entry: &Entry) -> usize {
        if entry.index > self.stored_index {
            entry.size()
        } else {
            0
        }
    }

    /// Append newly committed entries.
    pub fn add(&mut self, entries: Vec<Entry>) {
        if let (Some(last), Some(next)) = (self.entries.back(), entries.first()) {
            debug_assert!(
                next.index == last.index + 1,
                "committed entries arrive in order, without gaps"
            );
        }
        self.bytes += entries
            .iter()
            .map(|entry| self.counted(entry))
            .sum::<usize>();
        if self.entries.is_empty() {
            // This reuses the list's memory, and frees that of the long list after a start.
            self.entries = entries.into();
        } else {
            self.entries.extend(entries);
        }
    }

    /// Remove and return the oldest entry, unless its payload has yet to be read.
    pub fn take(&mut self) -> Option<Entry> {
        if !self.is_ready() {
            return None;
        }
        let entry = self.entries.pop_front()?;
        self.bytes -= self.counted(&entry);
        Some(entry)
    }

    /// Return the first and last entry to read from the disk, if the next one needs that.
    pub fn take_unread(&mut self) -> Option<(u64, u64)> {
        let first = self.entries.front()?.index;
        if self.is_ready() || self.is_reading {
            return None;
        }
        self.is_reading = true;
        // A later entry may have replaced a stored one, and the disk keeps the old one until the
        // next sync.
        let last = self
            .entries
            .iter()
            .rfind(|entry| entry.payload.cached().is_none())?;
        Some((first, last.index))
    }

    /// Whether the entries from `first` on are still wanted. A snapshot may have replaced them.
    pub fn awaits(&self, first: u64) -> bool {
        self.is_reading
            && self
                .entries
                .front()
                .is_some_and(|entry| entry.index == first)
    }

    /// Take the payloads of the first entries from the same entries as they were read.
    pub fn fill(&mut self, read: Vec<Entry>) {
        self.is_reading = false;
        for (entry, read) in self.entries.iter_mut().zip(read) {
            assert_eq!(
                (entry.index, entry.term),
                (read.index, read.term),
                "the disk has another entry than the log"
            );
            entry.payload = read.payload;
        }
    }

    /// Return the messages, less the acknowledgements if throttled or the backlog is too large.
    /// Dropping them is safe, because the leader asks again after each heartbeat.
    pub fn sendable(&self, mut messages: Vec<Message>, is_throttled: bool) -> Vec<Message> {
        if is_throttled || self.bytes > BYTES_MAX {
            messages.retain(|message| {
                !matches!(
                    message.body,
                    Body::AppendReply(AppendReply { accepted: true, .. })
                )
            });
        }
        messages
    }
}
