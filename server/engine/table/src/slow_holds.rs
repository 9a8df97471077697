//! Reports slow tickets that make others wait. Only events depend on this module, so replicas may
//! differ.

use crate::counts::{End, Event, ENDS, EVENTS_MAX};
use crate::deadlines::NEVER;
use crate::keys::Keys;
use crate::queues::Waiter;
use crate::slab::NONE;
use crate::table::{Table, Ticket, MS};

/// Many waiters may give up at once, and their events must not displace the warnings.
const SLOW_EVENTS_MAX: usize = EVENTS_MAX / 2;

impl Table {
    /// Report the tickets that are older than this, or none with 0. A new or loaded table reports
    /// none.
    pub fn report_slow_holds(&mut self, over_ms: u64) {
        self.slow_hold_ns = if over_ms == 0 {
            NEVER
        } else {
            over_ms.saturating_mul(MS)
        };
    }

    /// Report a slow ticket that has just ended, if one of its keys has a waiter.
    #[cold]
    pub(crate) fn slow_ticket_ended(&mut self, ticket: &Ticket, reason: End, now: u64) {
        let has_waiter = ticket
            .keys
            .cells()
            .iter()
            .any(|&cell| self.keys[cell].queue != NONE);
        if has_waiter && self.counts.events.len() < SLOW_EVENTS_MAX {
            self.counts.events.push(event(
                "slow_hold",
                ticket,
                &self.keys,
                ENDS[reason as usize],
                now,
            ));
        }
    }

    /// Call `leave` for a waiter that got nothing, and report the slow tickets before it. A shared
    /// key may have any number of holders, so only the oldest is reported.
    pub(crate) fn give_up(&mut self, number: u32, reason: &'static str, now: u64) -> Waiter {
        let waiter = self.leave(number);
        let cells = waiter.keys.cells();
        for (place, &cell) in cells.iter().enumerate() {
            let oldest = self.keys[cell].ticket;
            let Some(ticket) = self.tickets.get(oldest) else {
                continue;
            };
            if now.saturating_sub(ticket.began_ns) > self.slow_hold_ns
                && self.counts.events.len() < SLOW_EVENTS_MAX
                && cells[..place]
                    .iter()
                    .all(|&earlier| self.keys[earlier].ticket != oldest)
            {
                self.counts
                    .events
                    .push(event("waiter_gave_up", ticket, &self.keys, reason, now));
            }
        }
        waiter
    }
}

fn event(
    name: &'static str,
    ticket: &Ticket,
    keys: &Keys,
    reason: &'static str,
    now: u64,
) -> Event {
    let keys = ticket
        .keys
        .cells()
        .iter()
        .map(|&cell| keys.bytes(cell).to_vec())
        .collect();
    Event::Slow(
        name,
        keys,
        ticket.token,
        ticket.client,
        now.saturating_sub(ticket.began_ns),
        reason,
    )
}
