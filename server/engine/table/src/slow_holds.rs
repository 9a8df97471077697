//! Reports slow tickets that make others wait, and waiters that give up. Only reports depend on this
//! module, so replicas may differ.

use crate::counts::{ENDS, EVENTS_MAX, End, Event, GaveUp, Obstacle};
use crate::deadlines::NEVER;
use crate::keys::KeyRefs;
use crate::queues::Waiter;
use crate::slab::NONE;
use crate::table::{MS, Table, Ticket};

/// Many waiters may give up at once, and their events must not displace the warnings.
const SLOW_EVENTS_MAX: usize = EVENTS_MAX / 2;
/// Likewise, the other waiters must not displace those behind a slow ticket.
const OTHER_EVENTS_MAX: usize = EVENTS_MAX / 4;

impl Table {
    /// Count the tickets that are older than this as slow. With 0, as in a new or loaded table,
    /// this module reports nothing.
    pub fn report_slow_holds(&mut self, over_ms: u64) {
        self.slow_hold_ns = if over_ms == 0 {
            NEVER
        } else {
            over_ms.saturating_mul(MS)
        };
    }

    /// Note a ticket that has just ended, if one of its keys has a waiter.
    #[inline(always)]
    pub(crate) fn ticket_ended(&mut self, ticket: &Ticket, reason: End, now: u64) {
        if self.queues.len() == 0 || self.slow_hold_ns == NEVER {
            return;
        }
        let mut has_waiter = false;
        for &cell in ticket.keys.cells() {
            if self.keys[cell].queue != NONE {
                has_waiter = true;
                self.tally_hold(cell, ticket.reported(now));
            }
        }
        if has_waiter && now.saturating_sub(ticket.began_ns) > self.slow_hold_ns {
            self.report_slow_hold(ticket, reason, now);
        }
    }

    #[cold]
    fn report_slow_hold(&mut self, ticket: &Ticket, reason: End, now: u64) {
        if self.counts.events.len() < SLOW_EVENTS_MAX {
            let first_waiter = |&cell: &u32| self.waiters.get(self.first_waiter(cell));
            let next = ticket.keys.cells().iter().find_map(first_waiter);
            self.counts.events.push(Event::Slow {
                keys: self.copy_keys(&ticket.keys),
                hold: ticket.reported(now),
                reason: ENDS[reason as usize],
                next: next.map(|waiter| waiter.reported(now)),
            });
        }
    }

    /// Call `leave` for a waiter that got nothing, and report each obstacle in its way once.
    pub(crate) fn give_up(&mut self, number: u32, reason: &'static str, now: u64) -> Waiter {
        let waiter = self.leave(number);
        self.turned_away(waiter.keys.cells(), waiter.keys.limit(), false, now);
        if self.slow_hold_ns == NEVER {
            return waiter;
        }
        let earlier_events = self.counts.events.len();
        let wait = waiter.reported(now);
        for &cell in waiter.keys.cells() {
            if let Some(ticket) = self.tickets.get(self.keys[cell].ticket) {
                self.tally_hold(cell, ticket.reported(now));
                self.tally_wait(cell, wait, true);
            }
            let Some((obstacle, keys)) = self.obstacle(&waiter, cell, now) else {
                continue;
            };
            let events_max = match obstacle {
                Obstacle::Ticket(hold) if hold.held_ns > self.slow_hold_ns => SLOW_EVENTS_MAX,
                _ => OTHER_EVENTS_MAX,
            };
            let is_reported = self.counts.events[earlier_events..]
                .iter()
                .any(|event| matches!(event, Event::GaveUp(other) if other.obstacle == obstacle));
            if !is_reported && self.counts.events.len() < events_max {
                let queue = self.queues.get(self.keys[cell].queue);
                self.counts.events.push(Event::GaveUp(GaveUp {
                    wait,
                    waited_for: self.keys.bytes(cell).to_vec(),
                    waiters: queue.map_or(0, |queue| queue.len()),
                    reason,
                    obstacle,
                    keys: self.copy_keys(keys),
                }));
            }
        }
        waiter
    }

    /// Return what kept a waiter that has left from the key in `cell`, and the keys to report.
    fn obstacle<'a>(
        &'a self,
        waiter: &'a Waiter,
        cell: u32,
        now: u64,
    ) -> Option<(Obstacle, &'a KeyRefs)> {
        if let Some(ticket) = self.tickets.get(self.keys[cell].ticket) {
            return Some((Obstacle::Ticket(ticket.reported(now)), &ticket.keys));
        }
        if self.pause_end.is_some() {
            return Some((Obstacle::Pause, &waiter.keys));
        }
        let first = self.waiters.get(self.first_waiter(cell))?;
        let Waiter { joined, client, .. } = *first;
        (joined < waiter.joined).then_some((Obstacle::Waiter { joined, client }, &first.keys))
    }

    pub(crate) fn copy_keys(&self, keys: &KeyRefs) -> Vec<Vec<u8>> {
        let copy = |&cell: &u32| self.keys.bytes(cell).to_vec();
        keys.cells().iter().map(copy).collect()
    }
}
