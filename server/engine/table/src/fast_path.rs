//! The fast path: acquiring and releasing exclusive keys that nobody else wants, with at most one
//! lookup for each request.
//!
//! It repeats the steps of `Table::hold` and `Table::end` that apply, and updates the counters once
//! at the end. It doesn't check for expired tickets, so it must not run during a backlog of them.

use std::mem::take;

use crate::constants_gen::LEASE_MS_MAX;
use crate::counts::{Answer, End, Op};
use crate::keys::{KeyCell, KeyRefs};
use crate::slab::NONE;
use crate::table::{MS, Table, Ticket};
use crate::wire::{self, Command};

impl Table {
    /// Execute commands until one needs more than the fast path, and return how many were executed.
    /// If the next command's key was looked up, also return its cell or `NONE`.
    ///
    /// These commands don't add to `Table::work`. That is one of the replicated rules.
    #[inline(always)]
    pub(crate) fn execute_fast(
        &mut self,
        link: u32,
        commands: &[Command],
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
        let mut out = take(&mut link.out);
        let client = link.client;
        let prefix = link.prefix();
        let valid_lease_ms = 1..=limits.max_lease_ms().min(LEASE_MS_MAX.into());
        // This ignores the releases below. A request beyond it takes the general path, which checks
        // the limit exactly.
        let grants_max = limits
            .held_keys()
            .saturating_sub(self.held_keys as u64)
            .min(u64::MAX - self.last_token);
        let grants_max = if self.pause_end.is_none() {
            grants_max
        } else {
            0
        };
        let mut granted = 0;
        let mut released = 0;
        // `Err` stops at a command that needs the general path, with its cell if that was looked
        // up.
        let stopped = commands.iter().try_for_each(|command| {
            let key = command.tail(data);
            let request_id = command.request_id;
            let lease_ms = u64::from(command.lease_ms());
            match command.op {
                _ if !prefix.is_empty() && !key.starts_with(prefix) => return Err(None),
                wire::ACQUIRE if valid_lease_ms.contains(&lease_ms) && granted < grants_max => {
                    let token = self.last_token + granted + 1;
                    let deadline_ns = now + lease_ms * MS;
                    keys.add(key, token, |cell| {
                        let ticket = Ticket {
                            token,
                            owner: client,
                            request_id,
                            client,
                            deadline_ns,
                            began_ns: now,
                            keys: KeyRefs::One(cell),
                        };
                        let number = tickets.add(ticket);
                        leases.add(deadline_ns, token, number);
                        number
                    })?;
                    wire::granted(&mut out, request_id, token, 0);
                    granted += 1;
                }
                wire::RELEASE => {
                    let is_uncontended = |cell: &KeyCell| {
                        cell.queue == NONE && {
                            let ticket = &tickets[cell.ticket];
                            ticket.token == command.operand
                                && ticket.client == client
                                && matches!(ticket.keys, KeyRefs::One(_))
                        }
                    };
                    let cell = keys.remove_if(key, command.operand, is_uncontended)?;
                    let began_ns = tickets.remove(cell.ticket, |_| key).began_ns;
                    counts.hold.add(now.saturating_sub(began_ns));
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
        if granted != released {
            counts
                .tickets_by_client
                .add(client, granted as isize - released as isize);
        }
        ((granted + released) as usize, stopped.err().flatten())
    }
}
