//! Notices clients that a follower sends to the leader, but that don't arrive there.

use std::collections::VecDeque;

use ticketing_table::table::MS;

use super::relaying::Relaying;
use crate::SECOND;

/// How long a client must keep coming back before it counts.
pub const RETURNING_NS: u64 = 10 * SECOND;
/// A client that stays away for longer has found the leader, or has given up.
const GAP_NS: u64 = 8 * SECOND;
/// A client that comes back after this long has probably timed out at the leader.
const SLOW_RETURN_NS: u64 = 900 * MS;
/// A client behind a load balancer may time out once, and then still find the leader.
const STUCK_SLOW_RETURNS: u64 = 2;
/// A load balancer sends one client in 16,000 to the same follower this often before the leader. A new client gives
/// up after 30 returns.
const STUCK_RETURNS: u64 = 13;
/// The most clients that a follower remembers. Any others can't mark their hosts meanwhile.
const CLIENTS_MAX: usize = 4096;
const REPORTED_MAX: usize = 1024;
const WARNING_INTERVAL_NS: u64 = 60 * SECOND;

struct Visits {
    client: u64,
    first_ns: u64,
    last_ns: u64,
    returns: u64,
    slow_returns: u64,
}

#[derive(Default)]
pub struct Redirects {
    /// The clients that this node sent to the leader after their very first hello.
    pub new_clients: u64,
    /// The connections that this node has welcomed as the leader.
    pub leader_welcomes: u64,
    pub relaying: Relaying,
    /// The latest visitor is last.
    visits: VecDeque<Visits>,
    next_warning_ns: u64,
}

impl Redirects {
    /// Record that a client was sent to the leader, and return whether a warning is due. If the client is stuck,
    /// mark its `host`, unless that is empty.
    pub(super) fn add(&mut self, client: u64, hello_number: u32, now: u64, host: &str) -> bool {
        self.new_clients += u64::from(hello_number == 1);
        self.visits.drain(
            ..self
                .visits
                .partition_point(|visits| visits.last_ns + GAP_NS < now),
        );
        let known = self
            .visits
            .iter()
            .position(|visits| visits.client == client);
        let mut own = Visits {
            client,
            first_ns: now,
            last_ns: now,
            returns: 0,
            slow_returns: 0,
        };
        if let Some(old) = known.and_then(|place| self.visits.remove(place)) {
            let slow_returns = old.slow_returns + u64::from(now >= old.last_ns + SLOW_RETURN_NS);
            own = Visits {
                last_ns: now,
                returns: old.returns + 1,
                slow_returns,
                ..old
            };
        }
        let is_stuck = own.returns >= STUCK_RETURNS
            || own.slow_returns >= STUCK_SLOW_RETURNS
            || self.relaying.was_stuck(host, client, now);
        let is_marked_again = is_stuck && !host.is_empty() && self.relaying.mark(host, client, now);
        let is_due =
            (is_marked_again || now >= own.first_ns + RETURNING_NS) && now >= self.next_warning_ns;
        if self.visits.len() < CLIENTS_MAX {
            self.visits.push_back(own);
        }
        if is_due {
            self.next_warning_ns = now + WARNING_INTERVAL_NS;
        }
        is_due
    }

    /// Return the number of clients that keep coming back, relayed or not, up to `REPORTED_MAX`.
    pub fn returning(&self, now: u64) -> usize {
        let is_returning =
            |it: &&Visits| it.last_ns >= it.first_ns + RETURNING_NS && now <= it.last_ns + GAP_NS;
        self.visits
            .iter()
            .filter(is_returning)
            .count()
            .max(self.relaying.cut_off(now))
            .min(REPORTED_MAX)
    }

    pub(super) fn forget_visits(&mut self) {
        self.visits.clear();
    }
}
