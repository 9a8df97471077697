//! Applies a batch, with one method for each kind of command. `waiters` decides who gets the keys
//! that a command frees.
//!
//! The methods that execute a command and return `bool` return false if it violates the protocol.
//! The rest of that connection's requests are then ignored.

use std::collections::HashMap;

use crate::batch::{Batch, COMMANDS, CONNECT, FORCED, FRAMES, label_and_prefix};
use crate::constants_gen::{DROP_OPERATOR, ERROR_BAD_FRAME, ERROR_LEASE_TOO_LONG, LEASE_MS_MAX};
use crate::counts::{Answer, End, Event, Op, WaitOutcome};
use crate::keys::KeyRefs;
use crate::queues::{TableLink, Waiter};
use crate::slab::NONE;
use crate::table::{MS, Table};
use crate::wire::{self, Command, LEASE_BYTES, LIMIT_BYTES, SET_KEYS_MAX};

/// The most waiters with the same client id and request id. A correct client never reuses an id,
/// but one that did could otherwise make lookups slow.
const WAITERS_PER_REQUEST_ID: usize = 16;

/// The keys in a request, and their cells. A cell is `NONE` if its key has no holder or waiter.
/// Only the first `count` items of each array are used.
struct RequestKeys<'a> {
    keys: [&'a [u8]; SET_KEYS_MAX],
    cells: [u32; SET_KEYS_MAX],
    count: usize,
}

impl<'a> RequestKeys<'a> {
    #[inline(always)]
    fn one(key: &'a [u8], cell: u32) -> Self {
        let mut requested = RequestKeys {
            keys: [b""; SET_KEYS_MAX],
            cells: [NONE; SET_KEYS_MAX],
            count: 1,
        };
        requested.keys[0] = key;
        requested.cells[0] = cell;
        requested
    }

    fn cells(&self) -> &[u32] {
        &self.cells[..self.count]
    }

    fn op(&self, single: Op, set: Op) -> Op {
        if self.count == 1 { single } else { set }
    }
}

impl Table {
    /// Process expired deadlines, then execute the batch's commands in order. Replies are appended
    /// to each connection's output buffer, and those connections are listed in `dirty`.
    pub fn apply(&mut self, batch: &Batch, term: u64, now: u64) {
        let links = self.find_links(batch, term);
        self.work = 0;
        self.requests = 0;
        self.sharing.further_grants = 0;
        self.has_overdue_leases = false;
        if now >= self.wake_at() {
            self.advance(now);
        }
        for (run, &link) in batch.runs.iter().zip(&links) {
            let commands = &batch.commands[run.begin..run.end];
            if run.kind != FORCED && link == NONE {
                continue;
            }
            if matches!(run.kind, FRAMES | COMMANDS) && self.links[link].is_broken {
                continue;
            }
            self.requests += commands.len();
            self.execute_run(link, commands, &batch.data, now);
        }
        self.spare.run_links = links;
        self.prune_deadlines();
    }

    /// Return the link of each run, creating those of new connections. The link is `NONE` for a
    /// forced release or an unknown connection. All are marked dirty, so that no command frees one.
    fn find_links(&mut self, batch: &Batch, term: u64) -> Vec<u32> {
        let mut begun = HashMap::new();
        let mut links = std::mem::take(&mut self.spare.run_links);
        links.clear();
        for run in &batch.runs {
            if run.kind == FORCED {
                links.push(NONE);
                continue;
            }
            if run.kind == CONNECT {
                let command = &batch.commands[run.begin];
                let tail = command.tail(&batch.data);
                let mut link = TableLink::new(term, run.number, command.operand, tail[0] != 0);
                if let Some((label, prefix)) = label_and_prefix(&tail[1..]) {
                    link.set_label_and_prefix(label, prefix);
                }
                begun.insert(run.number, self.links.add(link));
            }
            let found = if begun.is_empty() {
                None
            } else {
                begun.get(&run.number)
            };
            let link = found
                .or_else(|| self.connections.get(&run.number))
                .copied()
                .unwrap_or(NONE);
            if link != NONE {
                self.mark_dirty(link);
            }
            links.push(link);
        }
        links
    }

    /// Execute one connection's commands in order, on the fast path whenever possible.
    #[inline(never)]
    fn execute_run(&mut self, link: u32, mut commands: &[Command], data: &[u8], now: u64) {
        let is_restricted = link != NONE && !self.links[link].prefix().is_empty();
        let may_use_fast_path = link != NONE && !self.has_overdue_leases;
        while !commands.is_empty() {
            let (done, cell) = if may_use_fast_path {
                self.execute_fast(link, commands, data, now)
            } else {
                (0, None)
            };
            let [command, rest @ ..] = &commands[done..] else {
                return;
            };
            // The fast path looks up only acquires and releases, and only within the prefix.
            let is_valid = match cell {
                Some(cell) if command.op == wire::ACQUIRE => {
                    self.acquire_one(link, command, command.tail(data), cell, now)
                }
                Some(cell) => {
                    self.release(link, command.request_id, command.operand, cell, now);
                    true
                }
                None => {
                    let was_refused =
                        is_restricted && self.refuse_if_forbidden(link, command, data);
                    if was_refused {
                        true
                    } else {
                        self.execute(link, command, data, now)
                    }
                }
            };
            commands = if is_valid { rest } else { &[] };
        }
    }

    /// Execute one command. Return false if the remaining commands in the same `Run` must be
    /// skipped.
    #[inline(never)]
    fn execute(&mut self, link: u32, command: &Command, data: &[u8], now: u64) -> bool {
        let Command {
            op,
            request_id,
            operand,
            ..
        } = *command;
        let tail = command.tail(data);
        if self.has_overdue_leases {
            self.end_overdue_for(link, command, data, now);
        }
        match op {
            wire::ACQUIRE => {
                return self.acquire_one(link, command, tail, self.keys.find(tail), now);
            }
            wire::ACQUIRE_SET => {
                let requested = self.look_up_set(tail);
                return self.acquire(link, request_id, operand, &requested, 1, now);
            }
            wire::ACQUIRE_LIMITED => {
                let key = &tail[LIMIT_BYTES..];
                let requested = RequestKeys::one(key, self.keys.find(key));
                let limit = wire::u16_at(tail, 0);
                return self.acquire(link, request_id, operand, &requested, limit, now);
            }
            wire::INSPECT => self.inspect(link, request_id, tail, now),
            wire::RELEASE => self.release(link, request_id, operand, self.keys.find(tail), now),
            wire::EXTEND => return self.extend(link, request_id, operand, tail, now),
            wire::CANCEL => self.cancel(link, request_id, operand, tail, now),
            wire::RELEASE_KEYS => {
                let requested = self.look_up_set(tail);
                self.release_keys(link, request_id, operand, &requested, now);
            }
            wire::CONNECT => self.connect(link),
            wire::DISCONNECT => self.disconnect(link, now),
            _ => self.force_release(operand, tail, now),
        }
        true
    }

    /// Call `end_overdue`, after removing a command's own shared ticket if it has expired.
    #[cold]
    fn end_overdue_for(&mut self, link: u32, command: &Command, data: &[u8], now: u64) {
        let Some(cell) = command.keys(data).next().map(|key| self.keys.find(key)) else {
            return;
        };
        let own = match command.op {
            wire::ACQUIRE | wire::ACQUIRE_SET | wire::ACQUIRE_LIMITED => {
                self.ticket_of_request(cell, self.links[link].client, command.request_id)
            }
            wire::CANCEL => self.ticket_of_request(cell, self.links[link].client, command.operand),
            wire::INSPECT => NONE,
            _ => self.ticket_with_token(cell, command.operand),
        };
        if self.holders_with(own).is_some() && self.lease_end(own) <= now {
            self.lease_over(own, now);
        }
        self.end_overdue(command.keys(data), now);
    }

    // Keys

    /// Look up the keys of an encoded set.
    fn look_up_set<'a>(&self, tail: &'a [u8]) -> RequestKeys<'a> {
        let mut requested = RequestKeys {
            keys: [b""; SET_KEYS_MAX],
            cells: [NONE; SET_KEYS_MAX],
            count: 0,
        };
        for key in wire::keys(tail) {
            requested.keys[requested.count] = key;
            requested.cells[requested.count] = self.keys.find(key);
            requested.count += 1;
        }
        requested
    }

    /// Whether the key can be granted to a new request with this limit immediately.
    #[inline(always)]
    fn is_free(&self, cell: u32, limit: u16) -> bool {
        cell == NONE || (self.has_room(cell, limit) && self.first_waiter(cell) == NONE)
    }

    /// Append a reply that has only a request id, and count it.
    fn answer(&mut self, link: u32, op: u8, request_id: u64, counted: Op, answer: Answer) {
        wire::reply(&mut self.links[link].out, op, request_id, &[]);
        self.counts.count(counted, answer);
    }

    // Acquire

    #[inline(never)]
    fn acquire_one(
        &mut self,
        link: u32,
        command: &Command,
        key: &[u8],
        cell: u32,
        now: u64,
    ) -> bool {
        self.acquire(
            link,
            command.request_id,
            command.operand,
            &RequestKeys::one(key, cell),
            1,
            now,
        )
    }

    /// Grant, queue or refuse an acquire request of any kind, unless it is a resend.
    #[inline(always)]
    fn acquire(
        &mut self,
        link: u32,
        request_id: u64,
        operand: u64,
        requested: &RequestKeys,
        limit: u16,
        now: u64,
    ) -> bool {
        let op = if limit > 1 {
            Op::AcquireLimited
        } else {
            requested.op(Op::Acquire, Op::AcquireSet)
        };
        let wait_ms = (operand >> 32) as u32;
        let lease_ms = operand as u32;
        if lease_ms == 0 || lease_ms > LEASE_MS_MAX {
            return self.refuse_lease(link, op, request_id, lease_ms);
        }
        let client = self.links[link].client;
        let held = self.ticket_of_request(requested.cells[0], client, request_id);
        if held != NONE && self.tickets[held].keys.cells() == requested.cells() {
            // A resend of a granted request. Its lease restarts, but is never shortened.
            self.tickets.change(held, &self.keys).began_ns = now;
            self.set_lease_end(
                held,
                self.lease_end(held).max(now + u64::from(lease_ms) * MS),
            );
            wire::granted(
                &mut self.links[link].out,
                request_id,
                self.tickets[held].token,
                0,
            );
            self.counts.count(op, Answer::Granted);
            return true;
        }
        let mut same_id = 0;
        let mut resent = None;
        for waiter in self.waiters_of(client, request_id) {
            same_id += 1;
            if self.waiters[waiter].keys.cells() == requested.cells() {
                resent = Some(waiter);
                break;
            }
        }
        if let Some(waiter) = resent {
            self.attach(waiter, link, wait_ms, lease_ms, now);
            return true;
        }
        // Resends are exempt from this limit, which may have been lowered since they were accepted.
        if u64::from(lease_ms) > self.limits.max_lease_ms() {
            return self.refuse_lease(link, op, request_id, lease_ms);
        }
        let is_free = self.pause_end.is_none()
            && requested
                .cells()
                .iter()
                .all(|&cell| self.is_free(cell, limit));
        // A shared request is refused even if it would wait, because its grant adds a held key.
        if (is_free || limit > 1)
            && (self.held_keys + requested.count) as u64 > self.limits.held_keys()
        {
            self.overloaded(link, op, request_id, "held_keys", self.limits.held_keys());
        } else if is_free {
            let keys = self.intern_keys(requested, limit);
            let token = self.hold(keys, client, request_id, lease_ms, now);
            wire::granted(&mut self.links[link].out, request_id, token, 0);
            self.counts.count(op, Answer::Granted);
        } else if wait_ms == 0 {
            self.answer(link, wire::TIMED_OUT, request_id, op, Answer::TimedOut);
            self.turned_away(requested.cells(), limit, true, now);
        } else if let Some((resource, most)) = self.reached_limit(requested, same_id) {
            self.overloaded(link, op, request_id, resource, most);
        } else {
            let keys = self.intern_keys(requested, limit);
            let waiter = self.enqueue(Waiter::new(client, request_id, keys, self.next_join, now));
            self.next_join += 1;
            self.start_wait(waiter, link, wait_ms, lease_ms, now);
        }
        true
    }

    /// Return each key's cell number, creating any missing cells.
    #[inline(always)]
    fn intern_keys(&mut self, requested: &RequestKeys, limit: u16) -> KeyRefs {
        let mut cells = requested.cells;
        for (cell, key) in cells.iter_mut().zip(&requested.keys[..requested.count]) {
            if *cell == NONE {
                *cell = self.keys.find_or_add(key);
            }
        }
        KeyRefs::new(&cells[..requested.count], limit)
    }

    /// Handle a resent acquire request. The waiter keeps its place in the queue.
    fn attach(&mut self, waiter: u32, link: u32, wait_ms: u32, lease_ms: u32, now: u64) {
        self.start_wait(waiter, link, wait_ms, lease_ms, now);
        if self.can_be_granted(waiter) {
            self.grant(waiter, now);
        } else if wait_ms == 0 {
            self.time_out(waiter, now);
        }
    }

    /// If adding a waiter would exceed a limit, return that limit's name and value. `same_id` is
    /// the number of waiters that the client already has with this request id.
    fn reached_limit(
        &self,
        requested: &RequestKeys,
        same_id: usize,
    ) -> Option<(&'static str, u64)> {
        let (waiters, limit) = (self.waiters.len() as u64, self.limits.waiters());
        if waiters >= limit || (requested.count > 1 && !self.admits_waiting_sets) {
            return Some(("waiters", waiters.min(limit)));
        }
        let limit = self.limits.waiters_per_key();
        let is_full = |&cell: &u32| {
            cell != NONE && self.keys[cell].queue != NONE && {
                self.queues[self.keys[cell].queue].len() as u64 >= limit
            }
        };
        if requested.cells().iter().any(is_full) {
            return Some(("waiters_per_key", limit));
        }
        (same_id >= WAITERS_PER_REQUEST_ID)
            .then_some(("waiters_per_request_id", WAITERS_PER_REQUEST_ID as u64))
    }

    // Release, extend and cancel

    /// Release a whole ticket, given its token and any of its keys. Any client may do so.
    #[inline(never)]
    fn release(&mut self, link: u32, request_id: u64, token: u64, cell: u32, now: u64) {
        let ticket = self.ticket_with_token(cell, token);
        if ticket == NONE {
            self.answer(
                link,
                wire::NOT_HELD,
                request_id,
                Op::Release,
                Answer::NotHeld,
            );
        } else if self.is_outside(link, &self.tickets[ticket].keys) {
            let key = self.keys.bytes(cell).to_vec();
            self.forbid(link, Op::Release, request_id, [&key[..]]);
        } else {
            self.answer(
                link,
                wire::RELEASED,
                request_id,
                Op::Release,
                Answer::Released,
            );
            self.end_by(link, ticket, now, Vec::new());
        }
    }

    /// Release a ticket for a version 3 client, which must name exactly the ticket's keys.
    fn release_keys(
        &mut self,
        link: u32,
        request_id: u64,
        token: u64,
        requested: &RequestKeys,
        now: u64,
    ) {
        let op = requested.op(Op::Release, Op::ReleaseSet);
        let ticket = self.ticket_with_token(requested.cells[0], token);
        if ticket != NONE && self.tickets[ticket].keys.cells() == requested.cells() {
            self.answer(link, wire::RELEASED, request_id, op, Answer::Released);
            self.end_by(link, ticket, now, Vec::new());
        } else if requested
            .cells()
            .iter()
            .any(|&cell| self.ticket_with_token(cell, token) != NONE)
        {
            self.answer(link, wire::OTHER_KEYS, request_id, op, Answer::Error);
        } else {
            self.answer(link, wire::NOT_HELD, request_id, op, Answer::NotHeld);
        }
    }

    /// Make a lease last at least the requested time from now. The sender becomes the client to
    /// notify if the ticket is lost.
    fn extend(&mut self, link: u32, request_id: u64, token: u64, tail: &[u8], now: u64) -> bool {
        let lease_ms = wire::u32_at(tail, 0);
        if lease_ms == 0 || u64::from(lease_ms) > self.limits.max_lease_ms() {
            return self.refuse_lease(link, Op::Extend, request_id, lease_ms);
        }
        let ticket = self.ticket_with_token(self.keys.find(&tail[LEASE_BYTES..]), token);
        if ticket == NONE {
            self.answer(
                link,
                wire::NOT_HELD,
                request_id,
                Op::Extend,
                Answer::NotHeld,
            );
            if self.pause_end.is_none() && token < self.oldest_token {
                let client = self.links[link].client;
                self.counts
                    .report(|| Event::OldToken(tail[LEASE_BYTES..].to_vec(), token, client));
            }
            return true;
        }
        if self.is_outside(link, &self.tickets[ticket].keys) {
            self.forbid(link, Op::Extend, request_id, [&tail[LEASE_BYTES..]]);
            return true;
        }
        let old_end_ns = self.lease_end(ticket);
        let end_ns = old_end_ns.max(now + u64::from(lease_ms) * MS);
        self.set_lease_end(ticket, end_ns);
        let client = self.links[link].client;
        let earlier =
            std::mem::replace(&mut self.tickets.change(ticket, &self.keys).client, client);
        if earlier != client {
            self.counts.tickets_by_client.add(earlier, -1);
            self.counts.tickets_by_client.add(client, 1);
        }
        if end_ns > old_end_ns {
            self.renewed(ticket, now);
        }
        let left_ms = u32::try_from((end_ns - now) / MS).unwrap_or(u32::MAX);
        wire::reply(
            &mut self.links[link].out,
            wire::EXTENDED,
            request_id,
            &left_ms.to_be_bytes(),
        );
        self.counts.count(Op::Extend, Answer::Extended);
        true
    }

    /// Undo the client's acquire request `acquire_id`, whether it still waits or has been granted.
    fn cancel(&mut self, link: u32, request_id: u64, acquire_id: u64, key: &[u8], now: u64) {
        let cell = self.keys.find(key);
        let client = self.links[link].client;
        let is_named = |&waiter: &u32| self.waiters[waiter].keys.cells().contains(&cell);
        let waiters: Vec<u32> = self
            .waiters_of(client, acquire_id)
            .filter(is_named)
            .collect();
        let ticket = self.ticket_of_request(cell, client, acquire_id);
        let held = self.tickets.get(ticket).map(|ticket| &ticket.keys);
        if waiters
            .iter()
            .map(|&waiter| &self.waiters[waiter].keys)
            .chain(held)
            .any(|keys| self.is_outside(link, keys))
        {
            return self.forbid(link, Op::Cancel, request_id, [key]);
        }
        self.answer(
            link,
            wire::CANCELLED,
            request_id,
            Op::Cancel,
            Answer::Cancelled,
        );
        // Remove all these waiters before handing on any key, so that none of them is granted.
        let mut freed = Vec::new();
        for waiter in waiters {
            let waiter = self.give_up(waiter, "cancelled", now);
            self.counts.waits[WaitOutcome::Cancelled as usize]
                .add(now.saturating_sub(waiter.arrived_ns));
            freed.extend_from_slice(waiter.keys.cells());
        }
        freed.sort_unstable();
        freed.dedup();
        if ticket != NONE {
            self.end_by(link, ticket, now, freed);
        } else {
            self.hand_on(&freed, now);
        }
    }

    // Server-generated commands

    /// Make a link its client's current connection. An older link keeps its waiters.
    fn connect(&mut self, number: u32) {
        let link = &mut self.links[number];
        link.is_connected = true;
        link.is_current = true;
        let connection = link.number;
        let client = link.client;
        self.connections.insert(connection, number);
        if let Some(older) = self.clients.insert(client, number)
            && older != number
        {
            self.links[older].is_current = false;
            self.free_link_if_unused(older);
        }
    }

    /// Close a link, and detach or remove its waiters. Its client's tickets remain.
    fn disconnect(&mut self, number: u32, now: u64) {
        let link = &mut self.links[number];
        if link.term != self.term {
            return;
        }
        if link.is_connected {
            link.is_connected = false;
            self.connections.remove(&link.number);
        }
        if link.is_current {
            link.is_current = false;
            self.clients.remove(&link.client);
        }
        self.end_link(number, now);
    }

    fn force_release(&mut self, token: u64, key: &[u8], now: u64) {
        let ticket = self.ticket_with_token(self.keys.find(key), token);
        if ticket != NONE {
            self.report_ticket("force_released", ticket, now);
            let ticket = self.end(ticket, End::Operator, now);
            self.send_dropped(&ticket, DROP_OPERATOR);
            self.hand_on(ticket.keys.cells(), now);
        }
    }

    /// Reject a request whose lease is out of range. Return true if the protocol allows the lease
    /// but this server's limit does not. Return false if the lease violates the protocol.
    fn refuse_lease(&mut self, link: u32, op: Op, request_id: u64, lease_ms: u32) -> bool {
        self.counts.count(op, Answer::Error);
        if (1..=LEASE_MS_MAX).contains(&lease_ms) {
            // A replica's checksum covers its replies, so only memory mode may change their words.
            let cause = match self.term {
                0 => ", the server's --max-lease",
                _ => "",
            };
            let text = format!(
                "lease_ms must be 1 to {}{cause} (got {lease_ms})",
                self.limits.max_lease_ms()
            );
            wire::error(
                &mut self.links[link].out,
                ERROR_LEASE_TOO_LONG,
                &text,
                request_id,
            );
            self.counts.leases_too_long += 1;
            return true;
        }
        let text = format!("lease_ms must be 1 to {LEASE_MS_MAX} (got {lease_ms})");
        let mut frame = Vec::new();
        wire::error(&mut frame, ERROR_BAD_FRAME, &text, request_id);
        self.links[link].is_broken = true;
        self.refused.push((self.links[link].number, frame));
        false
    }
}
