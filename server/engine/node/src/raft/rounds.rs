//! Tracks heartbeat rounds, which confirm that a majority still follows the leader.

use std::collections::VecDeque;

/// How many rounds are remembered. A leader steps down if far fewer are unconfirmed.
const KEPT: usize = 32;

pub struct Rounds {
    /// The number of the latest round, and when it began. The election counts as round 0.
    pub last: u64,
    pub begun_ns: u64,
    /// The latest round that a majority has acknowledged, and when it was sent. Only the time of sending is safe to
    /// use: the replies may have sat in a socket while the leader was suspended.
    pub confirmed: u64,
    pub confirmed_sent_ns: u64,
    sent: VecDeque<u64>,
}

impl Rounds {
    pub fn new(now_ns: u64) -> Self {
        Rounds {
            last: 0,
            begun_ns: now_ns,
            confirmed: 0,
            confirmed_sent_ns: now_ns,
            sent: VecDeque::new(),
        }
    }

    pub fn begin(&mut self, now_ns: u64) -> u64 {
        self.last += 1;
        self.begun_ns = now_ns;
        self.sent.truncate(KEPT - 1);
        self.sent.push_front(now_ns);
        self.last
    }

    /// Return when a round was sent, or None if it is too old or has never begun.
    pub fn sent_ns(&self, number: u64) -> Option<u64> {
        self.sent
            .get(usize::try_from(self.last.checked_sub(number)?).ok()?)
            .copied()
    }

    pub fn confirm(&mut self, number: u64) {
        if let Some(sent_ns) = self.sent_ns(number).filter(|_| number > self.confirmed) {
            (self.confirmed, self.confirmed_sent_ns) = (number, sent_ns);
        }
    }
}
