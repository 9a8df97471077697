//! The fast path: acquiring and releasing exclusive keys that nobody else wants. Each request needs
//! at most one lookup. See `ticketing_server/table/python/fast_path.py`.

use std::mem::take;

use crate::constants_gen::LEASE_MS_MAX;
use crate::counts::{Answer, End, Op};
use crate::keys::{KeyCell, Names};
use crate::slab::NONE;
use crate::table::{Table, Ticket, MS};
use crate::wire::{self, Command};

impl Table {
    /// Execute commands until one needs more than the fast path, and return how many were executed.
    /// If the next command's key was looked up, also return its cell or `NONE`.
    ///
    /// As in the Python table, these commands don't count towards the work budget.
    #[inline(always)]
    pub(crate) fn execute_plain(
        &mut self,
        link: u32,
        all: &[Command],
        data: &[u8],
        now: u64,
    ) -> (usize, Option<u32>) {
        let Table {
            keys,
            tickets,
            leases,
            counts,
            links,
            limits,
            ..
        } = self;
        let link = &mut links[link];
        let (mut out, client, prefix) = (take(&mut link.out), link.client, link.prefix());
        let leases_ms = 1..=limits.max_lease_ms().min(LEASE_MS_MAX.into());
        // Releases make more room, but the caller comes back for that.
        let room = limits
            .held_keys()
            .saturating_sub(self.held_keys as u64)
            .min(u64::MAX - self.last_token);
        let room = if self.grace_until.is_none() { room } else { 0 };
        let (mut granted, mut released) = (0, 0);
        let stopped = all.iter().try_for_each(|command| {
            let (key, request_id, lease_ms) = (
                command.tail(data),
                command.request_id,
                u64::from(command.operand as u32),
            );
            match command.op {
                _ if !prefix.is_empty() && !key.starts_with(prefix) => return Err(None),
                wire::ACQUIRE if leases_ms.contains(&lease_ms) && granted < room => {
                    let (token, deadline_ns) = (self.last_token + granted + 1, now + lease_ms * MS);
                    keys.add(key, token, |cell| {
                        let (owner, keys) = (client, Names::One(cell));
                        let ticket = Ticket {
                            token,
                            owner,
                            request_id,
                            client,
                            deadline_ns,
                            began_ns: now,
                            keys,
                        };
                        let number = tickets.add(ticket);
                        leases.add(deadline_ns, token, number);
                        number
                    })?;
                    wire::granted(&mut out, request_id, token, 0);
                    granted += 1;
                }
                wire::RELEASE => {
                    let is_plain = |cell: &KeyCell| {
                        cell.queue == NONE && {
                            let it = &tickets[cell.ticket];
                            it.token == command.operand
                                && it.client == client
                                && matches!(it.keys, Names::One(_))
                        }
                    };
                    let cell = keys.remove_if(key, command.operand, is_plain)?;
                    counts
                        .hold
                        .add(now.saturating_sub(tickets.remove(cell.ticket, |_| key).began_ns));
                    wire::reply(&mut out, wire::RELEASED, request_id, &[]);
                    released += 1;
                }
                _ => return Err(None),
            }
            Ok(())
        });
        link.out = out;
        self.last_token += granted;
        self.held_keys = self.held_keys + granted as usize - released as usize;
        counts.results[Op::Acquire as usize][Answer::Granted as usize] += granted;
        counts.results[Op::Release as usize][Answer::Released as usize] += released;
        counts.ended[End::Released as usize] += released;
        ((granted + released) as usize, stopped.err().flatten())
    }
}
