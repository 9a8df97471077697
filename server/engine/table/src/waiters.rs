//! Queues waiters, and decides who gets a key next.
//!
//! When a ticket or a wait ends, `hand_on` takes the first waiter of each affected key, and
//! `can_be_granted` checks all of that waiter's keys. If a set still lacks one, nothing is granted.
//! The set stays first in its queues, and is checked again when the missing key is handed on.

use crate::constants_gen::WAIT_MS_FOREVER;
use crate::counts::{Answer, Event, Op, WaitOutcome};
use crate::keys::KeyRefs;
use crate::ordered::UNSHRUNK_MAX;
use crate::queues::Waiter;
use crate::sharing::GRANTS_PER_STEP;
use crate::slab::NONE;
use crate::table::{MS, Table};
use crate::wire;

impl Table {
    /// Add a waiter to the back of the queue for each of its keys. The waiter is not yet attached
    /// to a connection.
    #[inline(always)]
    pub fn enqueue(&mut self, waiter: Waiter) -> u32 {
        self.work += waiter.keys.cells().len();
        if waiter.is_for_set() {
            self.waiting_sets += 1;
            self.waiting_set_keys += waiter.keys.cells().len();
        }
        self.detached += 1;
        for &cell in waiter.keys.cells() {
            let queue = &mut self.keys[cell].queue;
            if *queue == NONE {
                *queue = self.queues.add(self.spare.take_queue());
            }
            self.queues[*queue].detached += 1;
        }
        let number = self.waiters.add(waiter);
        self.waiting.add(&mut self.waiters, number);
        self.line.add(&mut self.waiters, number);
        number
    }

    /// Return the waiters with this client id and request id.
    pub fn waiters_of(&self, client: u64, request_id: u64) -> impl Iterator<Item = u32> {
        std::iter::successors(self.waiting.first((client, request_id)), |&number| {
            let next = self.waiters[number].next_of_request;
            (next != NONE).then_some(next)
        })
    }

    /// Attach a detached waiter to a connection.
    #[inline(always)]
    pub fn mark_attached(&mut self, number: u32, link: u32) {
        let waiter = &self.waiters[number];
        for &cell in waiter.keys.cells() {
            self.queues[self.keys[cell].queue].attach(waiter.joined, number);
        }
        self.detached -= 1;
        self.add_to_link(number, link);
    }

    /// Attach a waiter, using the wait timeout and lease from its latest acquire request.
    pub fn start_wait(&mut self, number: u32, link: u32, wait_ms: u32, lease_ms: u32, now: u64) {
        let waiter = &mut self.waiters[number];
        waiter.lease_ms = lease_ms;
        waiter.arrived_ns = now;
        waiter.grace_end_ns = None;
        self.timed_waiters -= usize::from(waiter.wait_end_ns.is_some());
        waiter.wait_end_ns = None;
        let is_detached = waiter.link == NONE;
        if wait_ms != WAIT_MS_FOREVER {
            self.set_wait(number, now + u64::from(wait_ms) * MS);
        }
        if is_detached {
            self.mark_attached(number, link);
        } else {
            // The waiter keeps its place in the queues.
            self.remove_from_link(number);
            self.add_to_link(number, link);
        }
    }

    /// Set the timeout of a waiter that has none.
    pub fn set_wait(&mut self, number: u32, end_ns: u64) {
        let waiter = &mut self.waiters[number];
        waiter.wait_end_ns = Some(end_ns);
        self.timed_waiters += 1;
        self.waits.add(end_ns, waiter.joined, number);
    }

    /// Set when a detached waiter loses its place.
    pub fn set_grace(&mut self, number: u32, end_ns: u64) {
        let waiter = &mut self.waiters[number];
        waiter.grace_end_ns = Some(end_ns);
        self.graces.add(end_ns, waiter.joined, number);
    }

    /// Take a waiter from its link, and let later waiters overtake it. This sets no deadline.
    #[inline(always)]
    fn mark_detached(&mut self, number: u32) {
        let waiter = &self.waiters[number];
        for &cell in waiter.keys.cells() {
            let must_shrink = self.queues.len() > UNSHRUNK_MAX;
            let queue = &mut self.queues[self.keys[cell].queue];
            queue.detach(waiter.joined);
            if must_shrink {
                queue.shrink();
            }
        }
        self.detached += 1;
        self.remove_from_link(number);
    }

    /// Detach a waiter, start its reattach grace, and return its keys for `hand_on`.
    pub fn detach(&mut self, number: u32, now: u64) -> KeyRefs {
        let keys = self.waiters[number].keys.clone();
        self.work += keys.cells().len();
        self.mark_detached(number);
        let grace_ns = self.limits.reattach_grace_ms().saturating_mul(MS);
        self.set_grace(number, now.saturating_add(grace_ns));
        keys
    }

    /// Remove a waiter and return it. The caller must pass its keys to `hand_on` or
    /// `remove_unused_keys`.
    #[inline(always)]
    pub fn leave(&mut self, number: u32) -> Waiter {
        if self.waiters[number].link != NONE {
            self.mark_detached(number);
        }
        self.line.remove(&mut self.waiters, number);
        self.waiting.remove(&mut self.waiters, number);
        let waiter = self.waiters.remove(number);
        self.work += waiter.keys.cells().len();
        self.detached -= 1;
        if waiter.is_for_set() {
            self.waiting_sets -= 1;
            self.waiting_set_keys -= waiter.keys.cells().len();
        }
        self.timed_waiters -= usize::from(waiter.wait_end_ns.is_some());
        if self.scan_next == number {
            self.scan_next = waiter.after;
        }
        for &cell in waiter.keys.cells() {
            let key = &mut self.keys[cell];
            let queue = &mut self.queues[key.queue];
            queue.detached -= 1;
            if queue.len() == 0 {
                self.spare.keep_queue(self.queues.remove(key.queue));
                key.queue = NONE;
            }
        }
        waiter
    }

    /// Remove the table entries for keys that are free and have no waiters.
    pub fn remove_unused_keys(&mut self, cells: &[u32]) {
        for &cell in cells {
            self.keys.remove_if_unused(cell);
        }
    }

    /// Remove an attached waiter, reply with `timed_out`, and hand its keys on.
    pub fn time_out(&mut self, number: u32, now: u64) {
        let link = self.waiters[number].link;
        self.mark_dirty(link);
        let waiter = self.give_up(number, "timed_out", now);
        wire::reply(
            &mut self.links[link].out,
            wire::TIMED_OUT,
            waiter.request_id,
            &[],
        );
        self.counts.count(waiter.op(), Answer::TimedOut);
        self.counts.waits[WaitOutcome::TimedOut as usize]
            .add(now.saturating_sub(waiter.arrived_ns));
        self.hand_on(waiter.keys.cells(), now);
    }

    pub fn is_held_back(&self, waiter: &Waiter) -> bool {
        waiter.link != NONE && self.links[waiter.link].term != self.term
    }

    /// Whether grants aren't paused, and the waiter is attached and first in line for keys whose
    /// holders all tolerate it.
    pub fn can_be_granted(&self, number: u32) -> bool {
        let waiter = &self.waiters[number];
        self.pause_end.is_none()
            && waiter.link != NONE
            && !self.is_held_back(waiter)
            && waiter.keys.cells().iter().all(|&cell| {
                self.has_room(cell, waiter.keys.limit())
                    && self.queues[self.keys[cell].queue].first() == number
            })
    }

    /// Return the first attached waiter of the key in `cell`, or `NONE`. The cell may be gone.
    #[inline(always)]
    pub(crate) fn first_waiter(&self, cell: u32) -> u32 {
        self.keys
            .get(cell)
            .and_then(|cell| self.queues.get(cell.queue))
            .map_or(NONE, |queue| queue.first())
    }

    /// Grant keys to eligible waiters in arrival order. Then remove the table entries for keys that
    /// are no longer in use.
    pub fn hand_on(&mut self, cells: &[u32], now: u64) {
        if let [cell] = *cells {
            let first = self.first_waiter(cell);
            if first != NONE && self.can_be_granted(first) {
                // The key is held again, so its entry stays.
                return self.grant(first, now);
            }
        } else {
            let firsts = cells
                .iter()
                .map(|&cell| self.first_waiter(cell))
                .filter(|&first| first != NONE);
            let mut firsts: Vec<_> = firsts
                .map(|first| (self.waiters[first].joined, first))
                .collect();
            firsts.sort_unstable();
            firsts.dedup();
            for (_, first) in firsts {
                if self.can_be_granted(first) {
                    self.grant(first, now);
                }
            }
        }
        self.remove_unused_keys(cells);
    }

    /// Grant a waiter its keys, and go on with the waiters that may share them.
    pub fn grant(&mut self, number: u32, now: u64) {
        let cell = self.grant_one(number, now);
        if cell != NONE {
            self.grant_further(cell, GRANTS_PER_STEP - 1, now);
        }
    }

    /// Grant a waiter its keys. Return the key's cell if the ticket is shared, otherwise `NONE`.
    pub(crate) fn grant_one(&mut self, number: u32, now: u64) -> u32 {
        let link = self.waiters[number].link;
        self.mark_dirty(link);
        let waiter = self.leave(number);
        let op = waiter.op();
        let waited_ns = now.saturating_sub(waiter.arrived_ns);
        for &cell in waiter.keys.cells() {
            self.tally_wait(cell, waiter.reported(now), false);
        }
        let first_cell = waiter.keys.cells()[0];
        let shared = if let KeyRefs::Shared { cell, .. } = waiter.keys {
            cell
        } else {
            NONE
        };
        let token = self.hold(
            waiter.keys,
            waiter.client,
            waiter.request_id,
            waiter.lease_ms,
            now,
        );
        self.keys.expect_release(token, first_cell);
        let waited_ms = u32::try_from(waited_ns / MS).unwrap_or(u32::MAX);
        wire::granted(
            &mut self.links[link].out,
            waiter.request_id,
            token,
            waited_ms,
        );
        self.counts.count(op, Answer::Granted);
        self.counts.handoffs += 1;
        self.counts.waits[WaitOutcome::Granted as usize].add(waited_ns);
        shared
    }

    /// Refuse a request because `resource` has reached its limit.
    pub fn overloaded(
        &mut self,
        link: u32,
        op: Op,
        request_id: u64,
        resource: &'static str,
        limit: u64,
    ) {
        wire::reply(&mut self.links[link].out, wire::OVERLOADED, request_id, &[]);
        self.counts.count(op, Answer::Overloaded);
        self.counts.report(|| Event::Limit(resource, limit));
    }
}
