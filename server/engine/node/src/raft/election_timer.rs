//! Decides when a follower or candidate starts an election.

use super::timing::Timing;
use crate::Entropy;

/// Bounds the shift in `retry`. The delay reaches the normal election timeout well before that.
const DOUBLINGS_MAX: u64 = 8;

pub struct ElectionTimer {
    /// When to campaign, unless this node hears from a leader first.
    pub deadline_ns: u64,
    /// How many elections in a row this node has started without a leader being elected.
    pub attempts: u64,
    /// How long this node's last disk write took.
    pub sync_ns: u64,
    /// The timeout extension: how much longer this node waits for a leader, because its links are
    /// slow.
    pub extra_ns: u64,
    /// The last term in which `defer_campaign` took effect.
    deferred_term: Option<u64>,
    /// The last term in which `withdraw` took effect.
    withdrew_term: Option<u64>,
    timing: Timing,
    entropy: Entropy,
    /// Whether the process has stalled since the timer last expired or a leader was heard.
    was_stalled: bool,
    /// Whether a stall has already postponed this campaign, which it may do only once.
    has_postponed: bool,
}

impl ElectionTimer {
    pub fn new(timing: Timing, entropy: Entropy, now_ns: u64) -> Self {
        let mut timer = ElectionTimer {
            deadline_ns: 0,
            attempts: 0,
            sync_ns: 0,
            extra_ns: 0,
            deferred_term: None,
            withdrew_term: None,
            timing,
            entropy,
            was_stalled: false,
            has_postponed: false,
        };
        timer.restart(now_ns);
        timer
    }

    pub fn restart(&mut self, now_ns: u64) {
        self.deadline_ns = now_ns
            + self.timing.election_min_ns
            + self.extra_ns
            + self.draw(self.timing.election_span_ns);
    }

    /// Set a short timeout for the next attempt. It doubles with each failed one.
    pub fn retry(&mut self, now_ns: u64) {
        let doublings = self.attempts.min(DOUBLINGS_MAX);
        let delay_ns =
            (self.timing.retry_min_ns + self.draw(self.timing.retry_span_ns)) << doublings;
        if delay_ns < self.timing.election_min_ns {
            self.deadline_ns = now_ns + delay_ns;
        } else {
            self.restart(now_ns);
        }
    }

    pub fn postpone(&mut self, now_ns: u64, delay_ns: u64) {
        self.deadline_ns = self.deadline_ns.max(now_ns) + delay_ns;
    }

    /// Leave a node that got this one's pre-vote the time to sync. This happens once per term, so
    /// that a node that can't win delays the election only once.
    pub fn defer_campaign(&mut self, now_ns: u64, term: u64) {
        if self.deferred_term != Some(term) {
            self.deferred_term = Some(term);
            let sync_grace_ns = (2 * self.sync_ns).min(self.timing.sync_grace_max_ns);
            self.deadline_ns = self.deadline_ns.max(now_ns + sync_grace_ns);
        }
    }

    /// Restart the timer and return true, if a pre-candidate should leave a rival its turn. Between
    /// regions, the nodes' timeouts often differ by less than a message takes. Like
    /// `defer_campaign`, this happens only once in each term.
    pub fn withdraw(&mut self, now_ns: u64, term: u64) -> bool {
        if self.withdrew_term == Some(term) {
            return false;
        }
        self.withdrew_term = Some(term);
        self.restart(now_ns);
        true
    }

    /// Start over, because the leader was heard.
    pub fn heard(&mut self, now_ns: u64) {
        self.attempts = 0;
        self.was_stalled = false;
        self.has_postponed = false;
        self.restart(now_ns);
    }

    /// Shorten the timeout, because the connection to the leader is lost. It still outlasts the
    /// leader lease. `is_first` says whether this node has the lowest slot of the remaining voters.
    pub fn leader_gone(&mut self, heard_ns: u64, is_first: bool) {
        let span_ns = self.timing.leader_gone_span_ns;
        // Clients try the first node first, so it gets a head start. Even that node waits a little,
        // because the others may have heard the leader later and still refuse to vote.
        let delay_ns = if is_first {
            span_ns / 10
        } else {
            span_ns + self.draw(span_ns)
        };
        if self.attempts == 0 {
            self.deadline_ns = heard_ns + self.timing.election_min_ns + delay_ns;
        }
    }

    pub fn stalled(&mut self) {
        self.was_stalled = true;
    }

    /// Return whether to campaign now. If the deadline has passed but the node must wait, set a new
    /// one.
    pub fn expire(&mut self, now_ns: u64, may_campaign: bool) -> bool {
        if now_ns < self.deadline_ns {
            return false;
        }
        let mut is_due = false;
        // The leader's messages may have arrived during the stall, and be unread.
        if self.was_stalled && !self.has_postponed {
            self.has_postponed = true;
        } else if may_campaign {
            self.has_postponed = false;
            is_due = true;
        }
        self.was_stalled = false;
        if !is_due {
            self.retry(now_ns);
        }
        is_due
    }

    fn draw(&mut self, span_ns: u64) -> u64 {
        (self.entropy)() % span_ns
    }
}
