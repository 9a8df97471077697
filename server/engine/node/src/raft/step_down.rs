//! Helps to replace a leader that a quorum follows, but that can't serve.
//!
//! Plain Raft keeps a leader as long as its heartbeats pass. Here, such a leader steps down. With
//! the longest log, it would win again, so a *campaign back-off* gives the others a head start.

use super::timing::Timing;

/// Why a leader can't serve.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cause {
    /// Its heartbeats reach a quorum, but its entries don't, as with a wrong MTU.
    Undelivered,
    /// Replies come too late to give it the leader lease, because it is far from the others.
    Late,
}

/// Tracks whether the entries that a leader sends reach one peer.
#[derive(Default)]
pub struct Delivery {
    /// The last index of the latest entries or snapshot that the peer was sent.
    pub sent: u64,
    /// For how long the peer's replies have shown that nothing arrives.
    pub missing_ns: u64,
    /// The index in the peer's last report, or 0 if that had none.
    received: u64,
    /// Since when the peer has been behind `sent` without receiving more.
    missing_from_ns: Option<u64>,
}

impl Delivery {
    /// Record the last index that the peer has received, or None if its reply shows nothing.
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

/// Delays the campaigns of a node that couldn't serve as the leader. The node can't abstain for
/// good, because it may be the only one with all committed entries.
pub struct CampaignBackoff {
    /// When this node last stepped down because it couldn't serve, and why.
    pub last: Option<(u64, Cause)>,
    timing: Timing,
    /// The back-off that was set then.
    backoff_ns: u64,
}

impl CampaignBackoff {
    pub fn new(timing: Timing) -> Self {
        CampaignBackoff {
            last: None,
            timing,
            backoff_ns: 0,
        }
    }

    /// Record that this node steps down, which starts or doubles the back-off.
    pub fn add(&mut self, cause: Cause, now_ns: u64) {
        let doubled_ns = (2 * self.backoff_ns(now_ns)).min(self.timing.backoff_max_ns);
        self.backoff_ns = self.timing.backoff_ns.max(doubled_ns);
        self.last = Some((now_ns, cause));
    }

    /// Return how long the cluster must lack a leader before this node campaigns, or 0 if there is
    /// no back-off.
    pub fn backoff_ns(&self, now_ns: u64) -> u64 {
        match self.last {
            Some((last_ns, _)) if now_ns - last_ns < self.timing.backoff_reset_ns => {
                self.backoff_ns
            }
            _ => 0,
        }
    }

    /// Return whether to leave the election to others. `heard_ns` is when a leader was last heard.
    pub fn is_backing_off(&self, heard_ns: Option<u64>, now_ns: u64) -> bool {
        now_ns - heard_ns.unwrap_or(0).max(self.last_ns()) < self.backoff_ns(now_ns)
    }

    /// Return whether this node has recently stepped down, and has heard no other leader since.
    pub fn had_no_successor(&self, heard_ns: Option<u64>, now_ns: u64) -> bool {
        self.backoff_ns(now_ns) != 0 && heard_ns.unwrap_or(0) <= self.last_ns()
    }

    fn last_ns(&self) -> u64 {
        self.last.map_or(0, |(last_ns, _)| last_ns)
    }
}
