//! Updates the table when a lease expires, a waiter times out, a grace period ends or a new term
//! begins.
//!
//! See `ticketing_server/table/python/expiry.py`.

use crate::deadlines::{Entry, NEVER};
use crate::queues::ENDED;
use crate::slab::NONE;
use crate::table::{Limits, Table, MS, TABLE_VERSION};
use crate::wire::SET_KEYS_MAX;

const WORK_PER_TURN: usize = 512;
const WORK_PER_END: usize = 4;
const QUIET_WAITERS_MAX: usize = 64;
/// The multiplier for Fibonacci hashing: 2^64 divided by the golden ratio.
const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;
/// The exclusive upper limit on a new term's minimum token. The minimum is derived from the clock,
/// so a value this high indicates a faulty clock and is ignored.
const TOKEN_FLOOR_END: u64 = 1 << 63;

/// The kinds of deadline that `advance` handles. Ties are broken in declaration order.
#[derive(Clone, Copy)]
enum Due {
    Lease(u32),
    Wait(u32),
    Grace(u32),
    RestartGrace,
    FailoverGrace,
}

/// Build a predicate that checks whether an entry in `leases`, `waits` or `graces` is still valid.
macro_rules! valid {
    ($table:ident, lease) => {
        |&Entry {
             due_ns,
             order,
             item,
         }| {
            $table
                .tickets
                .get(item)
                .is_some_and(|it| it.token == order && it.deadline_ns == due_ns)
        }
    };
    ($table:ident, $end:ident) => {
        |&Entry {
             due_ns,
             order,
             item,
         }| {
            $table
                .waiters
                .get(item)
                .is_some_and(|it| it.joined == order && it.$end == Some(due_ns))
        }
    };
}

impl Table {
    /// Set the limits of a table in memory mode, which always has the latest version.
    pub fn configure(&mut self, limits: Limits, now: u64) {
        self.version = TABLE_VERSION;
        self.set_limits(limits, now);
    }

    fn set_limits(&mut self, limits: Limits, now: u64) {
        if !self.is_configured {
            self.is_configured = true;
            if limits.restart_grace_ms() > 0 {
                self.grace_until =
                    Some(now.saturating_add(limits.restart_grace_ms().saturating_mul(MS)));
            }
        }
        self.limits = limits;
    }

    /// Begin a new term. Its number must be higher than the current term's.
    pub fn begin_term(
        &mut self,
        term: u64,
        version: u8,
        limits: Limits,
        grace_ms: u64,
        token_floor: u64,
        now: u64,
    ) {
        self.term = term;
        self.version = self.version.max(version);
        self.set_limits(limits, now);
        self.clients.clear();
        for (_, link) in std::mem::take(&mut self.connections) {
            self.links[link].is_connected = false;
            self.links[link].is_its_clients = false;
            self.settle_link(link);
        }
        self.held_back += self.attached;
        self.attached = 0;
        self.held_until = now + grace_ms * MS;
        self.leases.floor_ns = self.leases.floor_ns.max(self.held_until);
        let skipped = token_floor.saturating_sub(self.last_token.saturating_add(1));
        if token_floor < TOKEN_FLOOR_END && skipped > 0 {
            if self.last_token == 0 {
                self.oldest_token = token_floor;
            }
            self.first_token += skipped;
            self.last_token += skipped;
        }
        self.holds_back = self.held_back > 0;
        if self.holds_back {
            self.look_at_all();
        }
    }

    pub fn wake_at(&self) -> u64 {
        if self.look_below > 0 || !self.sharing.pending.is_empty() {
            return 0;
        }
        let deadlines = [&self.leases, &self.waits, &self.graces].map(|kind| kind.earliest_ns());
        let earliest = deadlines.into_iter().min().unwrap_or(NEVER);
        let detach_at = if self.holds_back {
            self.held_until
        } else {
            NEVER
        };
        earliest
            .min(detach_at)
            .min(self.grace_until.unwrap_or(NEVER))
    }

    /// Serve the pending keys, then expire deadlines until the work budget is used up.
    pub fn advance(&mut self, now: u64) {
        self.serve_pending(now);
        while self.work < WORK_PER_TURN && self.do_next(now) {}
        if self.next_lease(now).is_some()
            || self
                .waits
                .first_due(now, valid!(self, wait_end_ns))
                .is_some()
            || self
                .graces
                .first_due(now, valid!(self, grace_end_ns))
                .is_some()
        {
            self.serve_quiet_connections(now);
            self.serve_waiters(now);
        }
        self.is_behind = self.next_lease(now).is_some();
    }

    /// Prune stale entries from the deadline heaps.
    pub fn tidy_deadlines(&mut self) {
        let work = self.work + self.requests;
        self.leases
            .tidy(self.tickets.len(), work, valid!(self, lease));
        self.waits
            .tidy(self.timed_waiters, work, valid!(self, wait_end_ns));
        self.graces
            .tidy(self.detached, work, valid!(self, grace_end_ns));
    }

    fn next_lease(&mut self, now: u64) -> Option<(u64, u32)> {
        self.leases.first_due(now, valid!(self, lease))
    }

    fn do_next(&mut self, now: u64) -> bool {
        let lease = self.next_lease(now);
        let wait = self.waits.first_due(now, valid!(self, wait_end_ns));
        let grace = self.graces.first_due(now, valid!(self, grace_end_ns));
        let first = [
            lease.map(|(at, ticket)| (at, Due::Lease(ticket))),
            wait.map(|(at, waiter)| (at, Due::Wait(waiter))),
            grace.map(|(at, waiter)| (at, Due::Grace(waiter))),
            self.grace_until.map(|at| (at, Due::RestartGrace)),
            self.holds_back
                .then_some((self.held_until, Due::FailoverGrace)),
        ]
        .into_iter()
        .flatten()
        .filter(|&(at, _)| at <= now)
        .min_by_key(|&(at, _)| at);
        if first.is_none() && self.look_below == 0 {
            return false;
        }
        self.work += WORK_PER_END;
        match first {
            Some((_, Due::Lease(ticket))) => self.lease_over(ticket, now),
            Some((_, Due::Wait(waiter))) => self.wait_over(waiter, now),
            Some((_, Due::Grace(waiter))) => {
                let waiter = self.give_up(waiter, "disconnected", now);
                self.settle(waiter.keys.cells());
            }
            Some((_, Due::RestartGrace)) => {
                self.grace_until = None;
                self.look_at_all();
            }
            Some((_, Due::FailoverGrace)) => {
                self.holds_back = false;
                self.look_at_all();
            }
            None => self.look_at_some(now),
        }
        true
    }

    fn wait_over(&mut self, number: u32, now: u64) {
        let waiter = &self.waiters[number];
        if waiter.link == NONE {
            let waiter = self.give_up(number, "disconnected", now);
            self.settle(waiter.keys.cells());
        } else if self.is_held_back(waiter) {
            let waiter = self.give_up(number, "timed_out", now);
            self.hand_on(waiter.keys.cells(), now);
        } else {
            self.time_out(number, now);
        }
    }

    /// Remove any expired tickets that hold these keys. Then, for each key, remove one other
    /// expired ticket if there is one.
    pub fn end_overdue<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]> + Clone, now: u64) {
        for key in keys.clone() {
            let ticket = self.ticket_of(key);
            if ticket != NONE && self.lease_end(ticket) <= now {
                self.lease_over(ticket, now);
            }
        }
        for _ in keys {
            if let Some((_, ticket)) = self.next_lease(now) {
                self.lease_over(ticket, now);
            }
        }
    }

    // Scanning waiters

    /// During a backlog, process the deadlines that affect connections with few waiters.
    fn serve_quiet_connections(&mut self, now: u64) {
        let is_quiet =
            |&(_, link): &(u64, u32)| (1..=QUIET_WAITERS_MAX).contains(&self.links[link].waiters);
        let mut links: Vec<_> = self
            .connections
            .iter()
            .map(|(&number, &link)| (number, link))
            .filter(is_quiet)
            .collect();
        links.sort_unstable();
        let first = (u128::from((now / MS).wrapping_mul(GOLDEN)) * links.len() as u128) >> 64;
        links.rotate_left(first as usize);
        let work_max = self.work + WORK_PER_TURN / 4;
        for (_, link) in links {
            if self.work >= work_max {
                return;
            }
            for number in self.waiters_of_link(link) {
                while self.waiters.get(number).is_some() && self.expire_for(number, now) {
                    self.work += WORK_PER_END;
                    if self.work >= work_max {
                        return;
                    }
                }
            }
        }
    }

    /// Return a connection's waiters in arrival order.
    fn waiters_of_link(&self, link: u32) -> Vec<u32> {
        let mut numbers = Vec::new();
        let mut number = self.links[link].first_waiter;
        while number != NONE {
            numbers.push(number);
            number = self.waiters[number].next_of_link;
        }
        numbers.sort_unstable_by_key(|&number| self.waiters[number].joined);
        numbers
    }

    /// During a backlog, scan the waiters and process the deadlines that affect them.
    fn serve_waiters(&mut self, now: u64) {
        let work_max = self.work + WORK_PER_TURN / 4;
        if self.look_below == 0 {
            self.look_at_all();
        }
        while self.look_below > 0 && self.work < work_max {
            let number = self.next_look;
            if number != NONE
                && self.waiters[number].joined < self.look_below
                && self.expire_for(number, now)
            {
                self.work += WORK_PER_END;
            } else {
                // The regular budget is used up, so this call advances by only one waiter.
                self.look_at_some(now);
            }
        }
    }

    /// Remove one expired ticket that blocks a waiter, or else time the waiter out if it is due.
    /// Return false if there was nothing to do.
    fn expire_for(&mut self, number: u32, now: u64) -> bool {
        let waiter = &self.waiters[number];
        self.work += waiter.keys.cells().len();
        let wait_end = waiter.wait_end_ns.unwrap_or(NEVER);
        let mut holders = waiter
            .keys
            .cells()
            .iter()
            .map(|&cell| self.keys[cell].ticket);
        match holders.find(|&ticket| ticket != NONE && self.lease_end(ticket) <= now.min(wait_end))
        {
            Some(ticket) => self.lease_over(ticket, now),
            None if wait_end <= now => self.wait_over(number, now),
            None => return false,
        }
        true
    }

    pub fn look_at_all(&mut self) {
        if self.look_below > 0 {
            self.looks_again = true;
        } else if self.line.first != NONE {
            self.look_below = self.next_join;
            self.next_look = self.line.first;
        }
    }

    fn look_at_some(&mut self, now: u64) {
        loop {
            let number = self.next_look;
            if number == NONE || self.waiters[number].joined >= self.look_below {
                let again = std::mem::take(&mut self.looks_again);
                self.look_below = 0;
                self.next_look = NONE;
                if again {
                    self.look_at_all();
                }
                return;
            }
            self.next_look = self.waiters[number].after;
            self.work += 1;
            if self.look_at(number, now) || self.work >= WORK_PER_TURN {
                return;
            }
        }
    }

    fn look_at(&mut self, number: u32, now: u64) -> bool {
        let link = self.waiters[number].link;
        if link == NONE {
            return false;
        }
        let link = &self.links[link];
        if link.term == self.term {
            let can_be_granted = self.can_be_granted(number);
            if can_be_granted {
                self.grant(number, now);
            }
            return can_be_granted;
        }
        let keys = if link.leaves {
            self.give_up(number, "disconnected", now).keys
        } else if link.term == ENDED || now >= self.held_until {
            self.detach(number, now)
        } else {
            return false;
        };
        self.hand_on(keys.cells(), now);
        true
    }

    /// Detach or remove the waiters of a closed connection. If this would exceed the work budget,
    /// it is postponed. Until then, the waiters stay in their queues, but no keys are granted to
    /// them.
    pub fn end_link(&mut self, number: u32, now: u64) {
        let count = self.links[number].waiters;
        if count == 0 {
            return;
        }
        if self.work + count * SET_KEYS_MAX > WORK_PER_TURN {
            self.attached -= count;
            self.held_back += count;
            self.links[number].term = ENDED;
            self.look_at_all();
            return;
        }
        let mut cells = Vec::new();
        while self.links[number].first_waiter != NONE {
            let waiter = self.links[number].first_waiter;
            let keys = if self.links[number].leaves {
                self.give_up(waiter, "disconnected", now).keys
            } else {
                self.detach(waiter, now)
            };
            cells.extend_from_slice(keys.cells());
        }
        cells.sort_unstable();
        cells.dedup();
        self.hand_on(&cells, now);
    }
}
