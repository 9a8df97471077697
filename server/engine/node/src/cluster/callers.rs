//! Finds out whether clients send their next request as soon as they have a reply. If they do, the leader
//! waits a moment for those that it has just answered, so that they all share one entry.

const WAIT_MAX_NS: u64 = 4_000_000;
const WATCHED_MAX: usize = 8;
const TRUST_MAX: u8 = 12;
const TRUST_NEEDED: u8 = 8;
/// A miss lowers the trust by this much, and a hit raises it by 1.
const MISS: u8 = 2;

#[derive(Default)]
pub struct Callers {
    /// How many requests the queue should have once the answered clients are back.
    pub expected: usize,
    /// When the wait for them ends.
    pub until_ns: u64,
    trust: u8,
    /// A moving average of the time from proposing an entry to answering it.
    commit_ns: u64,
    watched: Vec<u64>,
    /// The period in which the watched callers should come back.
    watched_ns: (u64, u64),
}

impl Callers {
    /// Whether the answered clients have mostly come back in time.
    pub fn are_in_step(&self) -> bool {
        self.trust >= TRUST_NEEDED
    }

    /// Record that an entry has answered these connections, and how many requests should follow.
    /// `heard_ns` returns when a connection last sent something.
    pub fn answered(
        &mut self,
        numbers: &[u64],
        expected: usize,
        took_ns: u64,
        now_ns: u64,
        heard_ns: impl Fn(u64) -> Option<u64>,
    ) {
        self.commit_ns = (7 * self.commit_ns + took_ns) / 8;
        self.expected = expected;
        self.until_ns = now_ns + (self.commit_ns / 4 * 3).min(WAIT_MAX_NS);
        let (from_ns, until_ns) = self.watched_ns;
        if now_ns > until_ns {
            let is_back = |&number: &u64| {
                heard_ns(number).is_some_and(|at_ns| from_ns < at_ns && at_ns <= until_ns)
            };
            let are_all_back = self.watched.iter().all(is_back);
            self.trust = if are_all_back {
                TRUST_MAX.min(self.trust + 1)
            } else {
                self.trust.saturating_sub(MISS)
            };
            self.watched.clear();
            self.watched
                .extend(numbers.iter().step_by(1 + numbers.len() / WATCHED_MAX));
            self.watched_ns = (now_ns, self.until_ns);
        }
    }
}
