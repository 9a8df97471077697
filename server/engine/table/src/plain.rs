//! The fast path: acquiring and releasing an exclusive key that nobody else wants. Each request
//! needs at most one lookup. See `apply` in `ticketing_server/table/python/lock_table.py`.

use crate::constants_gen::LEASE_MS_MAX;
use crate::counts::{Answer, End, Op};
use crate::keys::Names;
use crate::slab::NONE;
use crate::table::{Table, Ticket, MS};
use crate::wire::{self, Command};

impl Table {
    /// Grant a key that isn't in use. Otherwise, return its slot or `NONE` as the error.
    #[inline(always)]
    pub(crate) fn acquire_plain(&mut self, link: u32, command: &Command, key: &[u8], now: u64) -> Result<(), u32> {
        let (request_id, lease_ms) = (command.request_id, u64::from(command.word as u32));
        let is_allowed = (1..=self.limits.max_lease_ms().min(LEASE_MS_MAX.into())).contains(&lease_ms)
            && self.grace_until.is_none()
            && (self.held_keys as u64) < self.limits.held_keys()
            && self.last_token < u64::MAX;
        if !is_allowed {
            return Err(self.keys.find(key));
        }
        self.keys.add(key, self.last_token + 1, |slot| {
            self.last_token += 1;
            let (link, token, deadline_ns) = (&mut self.links[link], self.last_token, now + lease_ms * MS);
            let (client, keys) = (link.client, Names::One(slot));
            wire::granted(&mut link.out, request_id, token, 0);
            let ticket = Ticket { token, owner: client, request_id, client, deadline_ns, began_ns: now, keys };
            let number = self.tickets.add(ticket);
            self.leases.add(deadline_ns, token, number);
            number
        })?;
        self.held_keys += 1;
        self.counts.count(Op::Acquire, Answer::Granted);
        Ok(())
    }

    /// Release a client's own exclusive key if it has no waiters. Otherwise, return the key's slot or
    /// `NONE` as the error. As in the Python table, this doesn't count towards the work budget.
    #[inline(always)]
    pub(crate) fn release_plain(&mut self, link: u32, command: &Command, key: &[u8], now: u64) -> Result<(), u32> {
        let slot = self.keys.remove_if(key, command.word, |slot| {
            slot.queue == NONE && {
                let ticket = &self.tickets[slot.ticket];
                let is_its_own = ticket.token == command.word && ticket.client == self.links[link].client;
                is_its_own && matches!(ticket.keys, Names::One(_))
            }
        })?;
        let began_ns = self.tickets.remove(slot.ticket).began_ns;
        self.held_keys -= 1;
        wire::reply(&mut self.links[link].out, wire::RELEASED, command.request_id, &[]);
        self.counts.count(Op::Release, Answer::Released);
        self.counts.ended[End::Released as usize] += 1;
        self.counts.hold.add(now.saturating_sub(began_ns));
        Ok(())
    }
}
