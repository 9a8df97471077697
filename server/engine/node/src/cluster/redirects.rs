//! Notices clients that a follower sends to the leader, but that don't arrive there.
//!
//! The nodes can't see a firewall in front of the leader's client port, only that clients keep
//! coming back to the followers. A follower then warns, and has [`super::relaying`] mark the
//! client's host.

use std::collections::VecDeque;

use ticketing_table::table::MS;

use super::relaying::Relaying;
use crate::SECOND;

/// How long a client must keep coming back before it counts. A failover, or a search for the leader
/// behind a load balancer, ends sooner.
pub const RETURNING_NS: u64 = 10 * SECOND;
/// A client that stays away for longer has found the leader, or has given up. Between two visits,
/// it may spend 5 s on a handshake with the leader and 1.5 s on back-off.
const GAP_NS: u64 = 8 * SECOND;
/// A client that comes back after this long has probably timed out at the leader.
const SLOW_RETURN_NS: u64 = 900 * MS;
/// A client behind a load balancer may time out once, and then still find the leader.
const STUCK_SLOW_RETURNS: u64 = 2;
/// A load balancer sends one client in 16,000 to the same follower this often before the leader. A
/// new client gives up after 30 returns.
const STUCK_RETURNS: u64 = 13;
/// The most clients that a follower remembers. Any others can't mark their hosts meanwhile. If
/// newcomers evicted others, nobody in a large crowd would be remembered for long enough.
const CLIENTS_MAX: usize = 4096;
const REPORTED_MAX: usize = 1024;
const WARNING_INTERVAL_NS: u64 = 60 * SECOND;

/// One client's series of redirects, each within `GAP_NS` of the one before.
struct Visits {
    client: u64,
    first_ns: u64,
    last_ns: u64,
    /// The visits after the first.
    returns: u64,
    /// Those of them that came after at least `SLOW_RETURN_NS`.
    slow_returns: u64,
}

#[derive(Default)]
pub struct Redirects {
    /// The clients that this node sent to the leader after their very first hello. Later hellos may
    /// come from a connected client that only checks who leads.
    pub new_clients: u64,
    /// The connections that this node has welcomed as the leader, except for relayed ones.
    pub leader_welcomes: u64,
    pub relaying: Relaying,
    /// The clients that were sent to the current leader, ordered by `last_ns`.
    visits: VecDeque<Visits>,
    next_warning_ns: u64,
}

impl Redirects {
    /// Record that a client was sent to the leader, and return whether a warning is due. If the
    /// client is stuck, mark its `host`, unless that is empty.
    pub(super) fn add(&mut self, client: u64, hello_number: u32, now: u64, host: &str) -> bool {
        self.new_clients += u64::from(hello_number == 1);
        let expired = self
            .visits
            .partition_point(|visits| visits.last_ns + GAP_NS < now);
        self.visits.drain(..expired);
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
        let previous = known.and_then(|index| self.visits.remove(index));
        if let Some(old) = previous {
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
        let is_returning = |visits: &&Visits| {
            visits.last_ns >= visits.first_ns + RETURNING_NS && now <= visits.last_ns + GAP_NS
        };
        self.visits
            .iter()
            .filter(is_returning)
            .count()
            .max(self.relaying.cut_off(now))
            .min(REPORTED_MAX)
    }

    /// Start again, because the leader has changed.
    pub(super) fn forget_visits(&mut self) {
        self.visits.clear();
    }
}
