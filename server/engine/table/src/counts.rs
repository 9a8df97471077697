//! Counters, histograms and events for monitoring. No reply depends on them, and they aren't part
//! of the image.

/// The request types that are used as metric labels.
#[derive(Clone, Copy, PartialEq)]
pub enum Op {
    Acquire,
    AcquireSet,
    Release,
    ReleaseSet,
    Extend,
    Cancel,
    AcquireLimited,
    Inspect,
}

/// The reply types that are used as metric labels.
#[derive(Clone, Copy, PartialEq)]
pub enum Answer {
    Granted,
    TimedOut,
    Overloaded,
    Error,
    Released,
    NotHeld,
    Extended,
    Cancelled,
    Holders,
}

/// The reason why a ticket is no longer held.
#[derive(Clone, Copy)]
pub enum End {
    Released,
    LeaseOver,
    /// It was force-released.
    Operator,
    /// A client other than `Ticket::client` released it.
    OtherClient,
}

/// How a wait ended.
#[derive(Clone, Copy)]
pub enum WaitOutcome {
    Granted,
    TimedOut,
    Cancelled,
}

/// The label of each `Op`. `ANSWERS`, `ENDS` and `WAITS` likewise follow the order of their enums.
pub const OPS: [&str; 8] = [
    "acquire",
    "acquire_set",
    "release",
    "release_set",
    "extend",
    "cancel",
    "acquire_limited",
    "inspect",
];
pub const ANSWERS: [&str; 9] = [
    "granted",
    "timed_out",
    "overloaded",
    "error",
    "released",
    "not_held",
    "extended",
    "cancelled",
    "holders",
];
pub const ENDS: [&str; 4] = ["released", "lease_over", "operator", "other_client"];
pub const WAITS: [&str; 3] = ["granted", "timed_out", "cancelled"];
const MS: u64 = 1_000_000;
/// The upper bounds of the histogram buckets.
pub const BOUNDS_NS: [u64; 16] = [
    MS,
    5 * MS / 2,
    5 * MS,
    10 * MS,
    25 * MS,
    50 * MS,
    100 * MS,
    250 * MS,
    500 * MS,
    1_000 * MS,
    2_500 * MS,
    5_000 * MS,
    10_000 * MS,
    30_000 * MS,
    60_000 * MS,
    300_000 * MS,
];
/// The most events that wait to be collected. Further ones are discarded.
pub(crate) const EVENTS_MAX: usize = 1024;

#[derive(Default)]
pub struct Histogram {
    /// The values in each bucket, not cumulative. The last bucket has no upper bound.
    pub counts: [u64; BOUNDS_NS.len() + 1],
    pub sum_ns: u128,
}

impl Histogram {
    pub fn add(&mut self, value_ns: u64) {
        let bucket = BOUNDS_NS
            .iter()
            .take_while(|&&bound| bound < value_ns)
            .count();
        self.counts[bucket] += 1;
        self.sum_ns += u128::from(value_ns);
    }
}

/// Something that the server should log. Hold times are in nanoseconds.
pub enum Event {
    /// A client lost a ticket that it hadn't released. The fields are the event name, keys, token,
    /// client id and hold time.
    Ended(&'static str, Vec<Vec<u8>>, u64, u64, u64),
    /// A slow ticket made others wait. The fields are those of `Ended`, and why the ticket or the
    /// wait ended.
    Slow(&'static str, Vec<Vec<u8>>, u64, u64, u64, &'static str),
    /// A client extended a token that is older than the table, after grants had begun. The fields
    /// are the key, token and client id.
    OldToken(Vec<u8>, u64, u64),
    /// A request named a key outside its connection's prefix. The fields are its keys and the
    /// client id.
    Forbidden(Vec<Vec<u8>>, u64),
    /// A request was refused as `overloaded`. The fields are the limit's name and value.
    Limit(&'static str, u64),
}

#[derive(Default)]
pub struct Counts {
    /// The number of answered requests, by `Op` and `Answer`.
    pub results: [[u64; ANSWERS.len()]; OPS.len()],
    /// The number of ended tickets, by `End`.
    pub ended: [u64; ENDS.len()],
    /// The wait times, by `WaitOutcome`.
    pub waits: [Histogram; WAITS.len()],
    /// The hold times of ended tickets.
    pub hold: Histogram,
    pub events: Vec<Event>,
    /// The number of grants to waiters, as opposed to immediate grants.
    pub handoffs: u64,
    pub leases_too_long: u64,
    /// The requests that were refused because of their connection's prefix.
    pub forbidden: u64,
}

impl Counts {
    pub fn count(&mut self, op: Op, answer: Answer) {
        self.results[op as usize][answer as usize] += 1;
    }

    /// Add an event, unless too many are already pending.
    pub fn report(&mut self, event: impl FnOnce() -> Event) {
        if self.events.len() < EVENTS_MAX {
            self.events.push(event());
        }
    }
}
