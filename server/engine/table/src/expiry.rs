//! Handles deadlines, new terms and closed connections, in bounded steps.
//!
//! # The work budget
//!
//! If many deadlines pass at once, a turn handles only the earliest, so that replies aren't
//! delayed. The budget counts work instead of time, so every replica stops at the same point. The
//! rest is the *backlog*.
//!
//! During a backlog, each command first removes the expired tickets of its keys (`end_overdue`). A
//! shared key may have too many holders for that, so only its oldest ticket and the command's own
//! are checked. Its other expired tickets count as holders until the backlog reaches them.
//!
//! # The waiter scan
//!
//! A new term, the end of a pause or of the failover grace, and a closed connection can each affect
//! any number of waiters. The *scan* visits all waiters in arrival order, over as many turns as it
//! needs, and grants, detaches or removes them. Its position is part of the image.

use crate::deadlines::{Entry, NEVER};
use crate::queues::ENDED;
use crate::slab::NONE;
use crate::table::{Limits, MS, TABLE_VERSION, Table};
use crate::wire::SET_KEYS_MAX;

/// A turn's budget for deadlines and the scan, in the units of `Table::work`.
const WORK_PER_TURN: usize = 512;
/// The additional budget for each of the two passes that serve waiters during a backlog.
const BACKLOG_WORK: usize = WORK_PER_TURN / 4;
/// The base cost of handling one deadline. Each key involved adds to it.
const WORK_PER_END: usize = 4;
/// A connection with at most this many waiters is *quiet*, and is served first in a backlog.
const QUIET_WAITERS_MAX: usize = 64;
/// The multiplier for Fibonacci hashing: 2^64 divided by the golden ratio.
const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;
/// The exclusive upper limit on a new term's minimum token. The minimum is derived from the clock,
/// so a value this high indicates a faulty clock and is ignored.
const TOKEN_FLOOR_END: u64 = 1 << 63;

/// The kinds of deadline that `advance` handles. Ties are broken in declaration order.
#[derive(Clone, Copy)]
enum Due {
    /// This ticket's lease expires.
    Lease(u32),
    /// This waiter times out.
    Wait(u32),
    /// This detached waiter's reattach grace ends, so it loses its place.
    Grace(u32),
    /// The pause of grants ends.
    RestartGrace,
    /// The waiters of earlier terms lose their priority.
    FailoverGrace,
}

/// Build a predicate that checks whether an entry in `leases`, `waits` or `graces` is still valid.
/// It compares `order` too, because another item may have reused the index.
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
                .is_some_and(|ticket| ticket.token == order && ticket.deadline_ns == due_ns)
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
                .is_some_and(|waiter| waiter.joined == order && waiter.$end == Some(due_ns))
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
                self.pause_end =
                    Some(now.saturating_add(limits.restart_grace_ms().saturating_mul(MS)));
            }
        }
        self.limits = limits;
    }

    /// Apply a new leader's no-op entry. `term` must be higher than the current term.
    ///
    /// All connections end, and their waiters are held back. Clients get `grace_ms`, the failover
    /// grace, to reconnect. Tokens below `token_floor`, which comes from the leader's wall clock,
    /// are skipped.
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
        // These waits are from replayed entries, or from those of another leader.
        self.forget_contention();
        self.clients.clear();
        for (_, link) in std::mem::take(&mut self.connections) {
            self.links[link].is_connected = false;
            self.links[link].is_current = false;
            self.free_link_if_unused(link);
        }
        self.held_back += self.attached;
        self.attached = 0;
        self.failover_grace_end = now + grace_ms * MS;
        // The floor never falls, because a reply to an extend may already have promised it.
        self.leases.floor_ns = self.leases.floor_ns.max(self.failover_grace_end);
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
            // Version 3 clients can't resume a wait, so their waiters are removed without a grace.
            self.start_scan();
        }
    }

    /// Return when `apply` must be called again: 0 for at once, or `NEVER`. The time may be too
    /// early, and may differ between replicas.
    pub fn wake_at(&self) -> u64 {
        if self.scan_end > 0 || !self.sharing.pending.is_empty() {
            return 0;
        }
        let deadlines = [&self.leases, &self.waits, &self.graces].map(|kind| kind.earliest_ns());
        let earliest = deadlines.into_iter().min().unwrap_or(NEVER);
        let detach_at = if self.holds_back {
            self.failover_grace_end
        } else {
            NEVER
        };
        earliest.min(detach_at).min(self.pause_end.unwrap_or(NEVER))
    }

    /// Serve the pending keys, then expire deadlines until the work budget is used up.
    pub fn advance(&mut self, now: u64) {
        self.serve_pending(now);
        while self.work < WORK_PER_TURN {
            let did_work = self.handle_next(now);
            if !did_work {
                break;
            }
        }
        let has_backlog = self.next_lease(now).is_some()
            || self
                .waits
                .first_due(now, valid!(self, wait_end_ns))
                .is_some()
            || self
                .graces
                .first_due(now, valid!(self, grace_end_ns))
                .is_some();
        if has_backlog {
            self.serve_quiet_connections(now);
            self.serve_waiters(now);
        }
        self.has_overdue_leases = self.next_lease(now).is_some();
    }

    /// Prune stale entries from the deadline heaps.
    pub fn prune_deadlines(&mut self) {
        let work = self.work + self.requests;
        self.leases
            .prune(self.tickets.len(), work, valid!(self, lease));
        self.waits
            .prune(self.timed_waiters, work, valid!(self, wait_end_ns));
        self.graces
            .prune(self.detached, work, valid!(self, grace_end_ns));
    }

    /// Return the deadline and the index of the first expired ticket.
    fn next_lease(&mut self, now: u64) -> Option<(u64, u32)> {
        self.leases.first_due(now, valid!(self, lease))
    }

    /// Handle the earliest deadline that has passed, or else continue the scan. Return false if
    /// there was nothing to do.
    fn handle_next(&mut self, now: u64) -> bool {
        let lease = self.next_lease(now);
        let wait = self.waits.first_due(now, valid!(self, wait_end_ns));
        let grace = self.graces.first_due(now, valid!(self, grace_end_ns));
        let candidates = [
            lease.map(|(at, ticket)| (at, Due::Lease(ticket))),
            wait.map(|(at, waiter)| (at, Due::Wait(waiter))),
            grace.map(|(at, waiter)| (at, Due::Grace(waiter))),
            self.pause_end.map(|at| (at, Due::RestartGrace)),
            self.holds_back
                .then_some((self.failover_grace_end, Due::FailoverGrace)),
        ];
        let first = candidates
            .into_iter()
            .flatten()
            .filter(|&(at, _)| at <= now)
            .min_by_key(|&(at, _)| at);
        if first.is_none() && self.scan_end == 0 {
            // This check must cost no work. Whether it runs depends on stale deadline entries,
            // which differ between replicas.
            return false;
        }
        self.work += WORK_PER_END;
        match first {
            Some((_, Due::Lease(ticket))) => self.lease_over(ticket, now),
            Some((_, Due::Wait(waiter))) => self.wait_over(waiter, now),
            Some((_, Due::Grace(waiter))) => {
                let waiter = self.give_up(waiter, "disconnected", now);
                self.remove_unused_keys(waiter.keys.cells());
            }
            Some((_, Due::RestartGrace)) => {
                self.pause_end = None;
                self.start_scan();
            }
            Some((_, Due::FailoverGrace)) => {
                self.holds_back = false;
                self.start_scan();
            }
            None => self.continue_scan(now),
        }
        true
    }

    /// Remove a waiter whose timeout has passed. Only an attached waiter gets a reply.
    fn wait_over(&mut self, number: u32, now: u64) {
        let waiter = &self.waiters[number];
        if waiter.link == NONE {
            let waiter = self.give_up(number, "disconnected", now);
            self.remove_unused_keys(waiter.keys.cells());
        } else if self.is_held_back(waiter) {
            let waiter = self.give_up(number, "timed_out", now);
            self.hand_on(waiter.keys.cells(), now);
        } else {
            self.time_out(number, now);
        }
    }

    /// Remove the oldest ticket of each key if it has expired. Then remove up to one other expired
    /// ticket for each key, so that expired tickets don't use up the limit on held keys.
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
    ///
    /// The budget may not cover them all. The starting point is a hash of the time, so it keeps
    /// changing, but all replicas agree on it.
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
        let hash = (now / MS).wrapping_mul(GOLDEN);
        // Scale the hash to `0..links.len()`.
        let first = (u128::from(hash) * links.len() as u128) >> 64;
        links.rotate_left(first as usize);
        let work_max = self.work + BACKLOG_WORK;
        for (_, link) in links {
            if self.work >= work_max {
                return;
            }
            for number in self.waiters_of_link(link) {
                while self.waiters.get(number).is_some() {
                    let did_work = self.expire_for(number, now);
                    if !did_work {
                        break;
                    }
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
        let work_max = self.work + BACKLOG_WORK;
        if self.scan_end == 0 {
            self.start_scan();
        }
        while self.scan_end > 0 && self.work < work_max {
            let number = self.scan_next;
            let is_in_scan = number != NONE && self.waiters[number].joined < self.scan_end;
            let did_work = is_in_scan && self.expire_for(number, now);
            if did_work {
                self.work += WORK_PER_END;
            } else {
                // The regular budget is used up, so this call advances by only one waiter.
                self.continue_scan(now);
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

    /// Start a scan of the present waiters. If one is running, let another follow it.
    pub fn start_scan(&mut self) {
        if self.scan_end > 0 {
            self.looks_again = true;
        } else if self.line.first != NONE {
            self.scan_end = self.next_join;
            self.scan_next = self.line.first;
        }
    }

    /// Visit waiters until one changes state, the budget is used up, or the scan ends.
    fn continue_scan(&mut self, now: u64) {
        loop {
            let number = self.scan_next;
            if number == NONE || self.waiters[number].joined >= self.scan_end {
                let again = std::mem::take(&mut self.looks_again);
                self.scan_end = 0;
                self.scan_next = NONE;
                if again {
                    self.start_scan();
                }
                return;
            }
            self.scan_next = self.waiters[number].after;
            self.work += 1;
            let has_changed = self.visit(number, now);
            if has_changed || self.work >= WORK_PER_TURN {
                return;
            }
        }
    }

    /// Grant, detach or remove a waiter if that is due. Return whether its state changed.
    fn visit(&mut self, number: u32, now: u64) -> bool {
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
        } else if link.term == ENDED || now >= self.failover_grace_end {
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
            self.start_scan();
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
