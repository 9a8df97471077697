//! Detects closed-loop callers, which send their next request as soon as they have a reply.
//!
//! Left alone, they split into two groups, and each waits for the other's commit. The leader
//! therefore delays its next entry for the callers that it has just answered, so that all share one
//! group commit. That would only slow requests that arrive at random, so it does so only while the
//! callers do come back in time.

/// The longest that an entry is delayed for answered callers.
const WAIT_MAX_NS: u64 = 4_000_000;
/// The size of the sample of an entry's callers, at most.
const WATCHED_MAX: usize = 8;
const CONFIDENCE_MAX: u8 = 12;
/// From this confidence on, the callers count as closed-loop.
const CONFIDENCE_NEEDED: u8 = 8;
/// A miss lowers the confidence by this much, and a hit raises it by 1.
const MISS_PENALTY: u8 = 2;
/// The moving average gives each new commit time a weight of one in this many.
const SMOOTHING: u64 = 8;

#[derive(Default)]
pub struct Callers {
    /// How many requests the queue should have once the answered clients are back.
    pub expected: usize,
    /// When the wait for them ends.
    pub until_ns: u64,
    /// A saturating counter up to `CONFIDENCE_MAX`. It is a hit if all watched callers come back in
    /// time.
    confidence: u8,
    /// A moving average of the time from proposing an entry to answering it.
    commit_ns: u64,
    /// The connection numbers of the current sample.
    watched: Vec<u64>,
    /// The period in which the watched callers should come back.
    watched_ns: (u64, u64),
}

impl Callers {
    /// Whether the answered clients have mostly come back in time.
    pub fn are_closed_loop(&self) -> bool {
        self.confidence >= CONFIDENCE_NEEDED
    }

    /// Record that an entry has answered these connections, and how many requests should follow.
    /// `heard_ns` returns when a connection last sent something. `took_ns` is the time since the
    /// entry was proposed.
    pub fn answered(
        &mut self,
        numbers: &[u64],
        expected: usize,
        took_ns: u64,
        now_ns: u64,
        heard_ns: impl Fn(u64) -> Option<u64>,
    ) {
        self.commit_ns = ((SMOOTHING - 1) * self.commit_ns + took_ns) / SMOOTHING;
        self.expected = expected;
        // Missing an entry costs a caller one commit, so the wait must be shorter than that.
        self.until_ns = now_ns + (self.commit_ns / 4 * 3).min(WAIT_MAX_NS);
        let (from_ns, until_ns) = self.watched_ns;
        if now_ns > until_ns {
            let is_back = |&number: &u64| {
                heard_ns(number).is_some_and(|at_ns| from_ns < at_ns && at_ns <= until_ns)
            };
            let are_all_back = self.watched.iter().all(is_back);
            self.confidence = if are_all_back {
                CONFIDENCE_MAX.min(self.confidence + 1)
            } else {
                self.confidence.saturating_sub(MISS_PENALTY)
            };
            self.watched.clear();
            self.watched
                .extend(numbers.iter().step_by(1 + numbers.len() / WATCHED_MAX));
            self.watched_ns = (now_ns, self.until_ns);
        }
    }
}
