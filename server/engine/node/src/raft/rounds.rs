//! Tracks heartbeat rounds, which confirm that a majority still follows the leader.

use std::collections::VecDeque;

pub struct Rounds {
    /// The number of the latest round, and when it began. The election counts as round 0.
    pub last: u64,
    pub begun_ns: u64,
    /// The latest round that a majority has acknowledged, and when it was sent. Only the time of sending is safe to
    /// use: the replies may have sat in a socket while the leader was suspended.
    pub confirmed: u64,
    pub confirmed_sent_ns: u64,
    sent: VecDeque<(u64, u64)>,
}

impl Rounds {
    pub fn new(now_ns: u64) -> Self {
        Rounds { last: 0, begun_ns: now_ns, confirmed: 0, confirmed_sent_ns: now_ns, sent: VecDeque::new() }
    }

    pub fn begin(&mut self, now_ns: u64) -> u64 {
        self.last += 1;
        self.begun_ns = now_ns;
        self.sent.push_back((self.last, now_ns));
        self.last
    }

    pub fn confirm(&mut self, number: u64) {
        while let Some(&round) = self.sent.front().filter(|round| round.0 <= number) {
            (self.confirmed, self.confirmed_sent_ns) = round;
            self.sent.pop_front();
        }
    }
}
