//! Notices clients that a follower sends to the leader, but that don't arrive there.

use std::collections::VecDeque;

use crate::SECOND;

/// How long a client must keep coming back before it counts.
pub const RETURNING_NS: u64 = 10 * SECOND;
/// A client that stays away for longer has found the leader, or has given up.
const GAP_NS: u64 = 8 * SECOND;
const CLIENTS_MAX: usize = 1024;
const WARNING_INTERVAL_NS: u64 = 60 * SECOND;

struct Visits {
    client: u64,
    first_ns: u64,
    last_ns: u64,
}

#[derive(Default)]
pub struct Redirects {
    /// The clients that this node sent to the leader after their very first hello.
    pub new_clients: u64,
    /// The connections that this node has welcomed as the leader.
    pub leader_welcomes: u64,
    /// The latest visitor is last.
    visits: VecDeque<Visits>,
    next_warning_ns: u64,
}

impl Redirects {
    /// Record that a client was sent to the leader, and return whether a warning is due.
    pub(super) fn add(&mut self, client: u64, hello_number: u32, now: u64) -> bool {
        self.new_clients += u64::from(hello_number == 1);
        self.visits.drain(..self.visits.partition_point(|visits| visits.last_ns + GAP_NS < now));
        let known = self.visits.iter().position(|visits| visits.client == client);
        let first_ns = known.and_then(|place| self.visits.remove(place)).map_or(now, |visits| visits.first_ns);
        if self.visits.len() < CLIENTS_MAX {
            self.visits.push_back(Visits { client, first_ns, last_ns: now });
        }
        let is_due = now >= first_ns + RETURNING_NS && now >= self.next_warning_ns;
        if is_due {
            self.next_warning_ns = now + WARNING_INTERVAL_NS;
        }
        is_due
    }

    /// Return the number of clients that keep coming back, up to `CLIENTS_MAX`.
    pub fn returning(&self, now: u64) -> usize {
        self.visits.iter().filter(|it| it.last_ns >= it.first_ns + RETURNING_NS && now <= it.last_ns + GAP_NS).count()
    }

    pub(super) fn forget_visits(&mut self) {
        self.visits.clear();
    }
}
