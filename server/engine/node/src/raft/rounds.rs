//! Tracks heartbeat rounds, which renew the leader lease.
//!
//! Heartbeats, appends and snapshots carry the number of the latest round, and replies echo it. A
//! reply thus proves that the peer heard the leader after that round began, without comparing
//! clocks.

use std::collections::VecDeque;

/// How many rounds are remembered. A leader steps down if far fewer are unconfirmed.
const KEPT: usize = 32;

pub struct Rounds {
    /// The number of the latest round. The election counts as round 0.
    pub last: u64,
    /// When round `last` was sent.
    pub begun_ns: u64,
    /// The latest round that a quorum has acknowledged, or 0 if there is none yet.
    pub confirmed: u64,
    /// When round `confirmed` was sent, which is the start of the leader lease. Only the time of
    /// sending is safe to use: the replies may have sat in a socket while the leader was suspended.
    pub confirmed_sent_ns: u64,
    /// The send times of the latest rounds, newest first.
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
        let age = self.last.checked_sub(number)?;
        self.sent.get(usize::try_from(age).ok()?).copied()
    }

    /// Record that a quorum has acknowledged a round. Stale and unknown rounds are ignored.
    pub fn confirm(&mut self, number: u64) {
        if number <= self.confirmed {
            return;
        }
        if let Some(sent_ns) = self.sent_ns(number) {
            self.confirmed = number;
            self.confirmed_sent_ns = sent_ns;
        }
    }
}
