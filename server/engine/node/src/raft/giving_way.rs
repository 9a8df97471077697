//! Replaces a leader that a majority follows, but that can't serve.

use super::timing::Timing;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cause {
    Undelivered,
    Late,
}

/// Tracks whether the entries that a leader sends reach one peer.
#[derive(Default)]
pub struct Delivery {
    /// The last index of the latest entries or snapshot that the peer was sent.
    pub sent: u64,
    /// For how long the peer's replies have shown that nothing arrives.
    pub missing_ns: u64,
    received: u64,
    missing_from_ns: Option<u64>,
}

impl Delivery {
    pub fn reported(&mut self, received: Option<u64>, now_ns: u64) {
        match received.filter(|&received| received < self.sent) {
            None => self.missing_from_ns = None,
            Some(received) if self.missing_from_ns.is_none() || received > self.received => {
                self.missing_from_ns = Some(now_ns);
            }
            Some(_) => {}
        }
        self.received = received.unwrap_or(0);
        self.missing_ns = self.missing_from_ns.map_or(0, |from_ns| now_ns - from_ns);
    }
}

/// Remembers for a while that this node has given way, so that others are elected first.
pub struct Setbacks {
    /// When this node last gave way, and why.
    pub last: Option<(u64, Cause)>,
    timing: Timing,
    stay_out_ns: u64,
}

impl Setbacks {
    pub fn new(timing: Timing) -> Self {
        Setbacks {
            last: None,
            timing,
            stay_out_ns: 0,
        }
    }

    pub fn add(&mut self, cause: Cause, now_ns: u64) {
        let doubled_ns = (2 * self.stay_out_ns(now_ns)).min(self.timing.stay_out_max_ns);
        self.stay_out_ns = self.timing.stay_out_ns.max(doubled_ns);
        self.last = Some((now_ns, cause));
    }

    pub fn stay_out_ns(&self, now_ns: u64) -> u64 {
        match self.last {
            Some((last_ns, _)) if now_ns - last_ns < self.timing.setback_ns => self.stay_out_ns,
            _ => 0,
        }
    }

    pub fn stays_out(&self, heard_ns: Option<u64>, now_ns: u64) -> bool {
        now_ns - heard_ns.unwrap_or(0).max(self.last_ns()) < self.stay_out_ns(now_ns)
    }

    pub fn was_in_vain(&self, heard_ns: Option<u64>, now_ns: u64) -> bool {
        self.stay_out_ns(now_ns) != 0 && heard_ns.unwrap_or(0) <= self.last_ns()
    }

    fn last_ns(&self) -> u64 {
        self.last.map_or(0, |(last_ns, _)| last_ns)
    }
}
