//! Counters, histograms and events for monitoring. No reply depends on them, and they aren't part
//! of the image.

use std::collections::hash_map::Entry;

use ahash::HashMap;

use crate::ordered::UNSHRUNK_MAX;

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
    /// A slow ticket ended while others waited.
    Slow {
        keys: Vec<Vec<u8>>,
        hold: Hold,
        reason: &'static str,
        /// The next in line, unless all waiters are detached.
        next: Option<Wait>,
    },
    GaveUp(GaveUp),
    /// A key was among those with the most waiting in a minute. The other fields are its longest
    /// hold and its longest wait.
    Contended(ContendedKey, Hold, Wait),
    /// A ticket has long kept others from the key `waited_for`.
    Stuck {
        keys: Vec<Vec<u8>>,
        token: u64,
        client: u64,
        held_ns: u64,
        waited_for: Vec<u8>,
    },
    /// A client extended a token that is older than the table, after grants had begun. The fields
    /// are the key, token and client id.
    OldToken(Vec<u8>, u64, u64),
    /// A request named a key outside its connection's prefix. The fields are its keys and the
    /// client id.
    Forbidden(Vec<Vec<u8>>, u64),
    /// A request was refused as `overloaded`. The fields are the limit's name and value.
    Limit(&'static str, u64),
}

/// A ticket, and for how long it had been held.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct Hold {
    pub token: u64,
    pub client: u64,
    pub held_ns: u64,
}

/// A waiter's client, and for how long it had waited.
#[derive(Clone, Copy, Default)]
pub struct Wait {
    pub client: u64,
    pub waited_ns: u64,
}

/// The waits for one key that have ended within a minute.
#[derive(Clone)]
pub struct ContendedKey {
    pub key: Vec<u8>,
    pub waits: u64,
    pub total_wait_ns: u64,
    /// How many of the waits ended without a grant.
    pub gave_up: u64,
}

/// A waiter left the queue of a key without a grant.
pub struct GaveUp {
    pub wait: Wait,
    pub waited_for: Vec<u8>,
    /// The number of waiters that the key still has.
    pub waiters: usize,
    pub reason: &'static str,
    pub obstacle: Obstacle,
    /// The keys of the ticket or the waiter that was in the way. During a pause, these are the keys
    /// of the waiter that left.
    pub keys: Vec<Vec<u8>>,
}

impl GaveUp {
    /// Return the event's name in the log.
    pub fn name(&self) -> &'static str {
        match self.obstacle {
            Obstacle::Ticket(_) => "waiter_gave_up",
            Obstacle::Waiter { .. } | Obstacle::Pause => "waiter_blocked",
        }
    }
}

/// What kept a waiter from one of its keys.
#[derive(Clone, Copy, PartialEq)]
pub enum Obstacle {
    /// The key's oldest ticket.
    Ticket(Hold),
    /// The key was free, but an earlier waiter was first in its queue.
    Waiter { joined: u64, client: u64 },
    /// The key was free, but grants were paused.
    Pause,
}

/// The number of tickets for each `Ticket::client`. A client without tickets has no entry.
#[derive(Default)]
pub struct TicketsByClient(HashMap<u64, usize>);

impl TicketsByClient {
    pub fn of(&self, client: u64) -> usize {
        self.0.get(&client).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, client: u64, change: isize) {
        match self.0.entry(client) {
            Entry::Vacant(entry) => {
                debug_assert!(change > 0, "a client without tickets can only gain some");
                entry.insert(change as usize);
            }
            Entry::Occupied(mut entry) => {
                *entry.get_mut() = entry.get().wrapping_add_signed(change);
                if *entry.get() == 0 {
                    entry.remove();
                    if self.0.capacity() > UNSHRUNK_MAX.max(8 * self.0.len()) {
                        self.0.shrink_to(2 * self.0.len());
                    }
                }
            }
        }
    }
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
    pub tickets_by_client: TicketsByClient,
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
