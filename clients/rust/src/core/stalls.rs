//! Keeps time in which the client could not run out of its timeouts. Leases, renewals and pings
//! count all time, as the server does.

use super::Core;
use super::deadlines::Owner;
use super::link::LinkState;
use super::requests::{NS_PER_MS, NS_PER_S, RequestKey};

/// The maximum time between checks of the clock. A limit is needed because timers may stop while
/// the machine is suspended, whereas leases keep counting down.
const LONGEST_SLEEP_NS: i64 = NS_PER_S;

const SHORTEST_SLEEP_NS: i64 = 100 * NS_PER_MS;

impl Core {
    /// Prolongs every running timeout, because the client could not run for `lost_ns`.
    pub(crate) fn stalled(&mut self, lost_ns: i64) {
        self.stalled_ns += lost_ns; // Each request catches up when its alarm fires.
        self.opening_until_ns += lost_ns;
        self.deadlines
            .postpone(&mut self.link.scout.alarm, Owner::Scout, lost_ns);
        if self.link.is_ready() {
            self.link.silence.stalled(lost_ns);
        } else if self.link.exists() {
            self.deadlines
                .postpone(&mut self.link.alarm, Owner::Link, lost_ns);
        }
    }

    /// Returns a time limit of a request, prolonged by the stalls since its call.
    pub(super) fn with_stalls(&self, key: RequestKey, limit_ns: i64) -> i64 {
        limit_ns.saturating_add(self.stalled_ns - self.requests[key].stalled_before_ns)
    }

    /// Returns how long the driver may sleep. A stall shows only as a late timer, so the sleep must
    /// be short compared with the timeouts.
    pub(crate) fn longest_sleep_ns(&self) -> i64 {
        if self.link.exists() && !self.link.is_ready() {
            return SHORTEST_SLEEP_NS;
        }
        (self.reply_timeout_ns() / 4).clamp(SHORTEST_SLEEP_NS, LONGEST_SLEEP_NS)
    }

    /// Renews or loses the tickets that are due. Unlike `on_time`, it handles no timeout, so the
    /// driver needn't read the socket first.
    pub(crate) fn on_leases(&mut self, now_ns: i64) {
        for key in self.deadlines.due_tickets(now_ns) {
            self.on_ticket_deadline(key, now_ns);
        }
    }

    /// Replaces the connection or the attempt, because the driver can no longer serve it. That is
    /// not the server's failure.
    pub(crate) fn replace_connection(&mut self, reason: &str, now_ns: i64) {
        if self.link.is_ready() {
            let event = self.link().drop_connection(reason, now_ns);
            self.handle_link_event(event, now_ns);
        } else if self.link.exists() {
            self.effects.push(super::Effect::Disconnect {
                serial: self.link.serial,
            });
            self.link.state = LinkState::BackingOff;
        } else {
            return;
        }
        self.link().reconnect_now(now_ns);
    }
}
