//! Finds stuck tickets: those that are still renewed although they have long kept others out.
//!
//! Only reports depend on this module, so replicas may differ, and an image has none of its state.
//! A ticket doesn't know the length of its lease, so a renewal is what tells a live holder from a
//! cooldown.

use std::collections::BTreeMap;
use std::iter::successors;
use std::ops::Bound::{Excluded, Unbounded};

use crate::counts::Event;
use crate::patterns::KeyPatterns;
use crate::queues::Waiter;
use crate::table::{MS, Table};
use crate::tickets::Tickets;

const SECOND: u64 = 1000 * MS;
/// A ticket is overdue if two waiters give up behind it at least this far apart.
const GIVE_UPS_APART_NS: u64 = 150 * SECOND;
/// It is also overdue if it refuses a try at this age. An hourly job's next try is just beyond.
const TRY_AGE_NS: u64 = 55 * 60 * SECOND;
/// Younger tickets aren't noted, so that a busy key costs nothing.
const YOUNG_NS: u64 = SECOND;
const REPORT_EVERY_NS: u64 = 60 * SECOND;
const SWEEP_EVERY_NS: u64 = 10 * SECOND;
const SUSPECTS_MAX: usize = 10_000;
/// The search for the oldest waiter ends after this many standbys.
const STANDBYS_MAX: usize = 10_000;

/// A ticket that has kept a request out.
struct Suspect {
    /// The ticket's number, and the cell of the key that was wanted. They may have been reused, so
    /// check `is_held` first.
    ticket: u32,
    cell: u32,
    /// When the first request was kept out.
    first_ns: u64,
    is_overdue: bool,
    is_renewed: bool,
    /// When the ticket was last reported, or `None` if it isn't stuck.
    reported_ns: Option<u64>,
}

impl Suspect {
    fn is_held(&self, token: u64, tickets: &Tickets) -> bool {
        tickets
            .get(self.ticket)
            .is_some_and(|ticket| ticket.token == token)
    }
}

#[derive(Default)]
pub(crate) struct Watch {
    long_held: KeyPatterns,
    /// At most `SUSPECTS_MAX`, by token. Ended tickets are removed later, so that a release has
    /// nothing to do.
    suspects: BTreeMap<u64, Suspect>,
    sweep_at_ns: u64,
}

/// The number of a stuck ticket, and the cell of the key for which it has kept others out.
pub struct Stuck {
    pub ticket: u32,
    pub cell: u32,
}

impl Table {
    /// Never count the holders of these keys as stuck. A new or loaded table has no such keys.
    pub fn expect_long_holds(&mut self, keys: KeyPatterns) {
        self.watch.suspects.retain(|&token, suspect| {
            suspect.is_held(token, &self.tickets) && !keys.contains(self.keys.bytes(suspect.cell))
        });
        self.watch.long_held = keys;
    }

    pub fn long_held_keys(&self) -> &KeyPatterns {
        &self.watch.long_held
    }

    /// Iterate over the stuck tickets with a token above `after`, in order.
    pub fn stuck(&self, after: u64) -> impl Iterator<Item = Stuck> {
        self.watch
            .suspects
            .range((Excluded(after), Unbounded))
            .filter(|&(&token, suspect)| {
                suspect.reported_ns.is_some() && suspect.is_held(token, &self.tickets)
            })
            .map(|(_, &Suspect { ticket, cell, .. })| Stuck { ticket, cell })
    }

    pub fn is_stuck(&self, ticket: u32) -> bool {
        let suspect = self.watch.suspects.get(&self.tickets[ticket].token);
        suspect.is_some_and(|suspect| suspect.reported_ns.is_some())
    }

    /// Return the number of the first waiter that isn't a standby, which wants only long-held keys.
    pub fn oldest_waiter(&self) -> Option<u32> {
        let is_long_held = |&cell: &u32| self.watch.long_held.contains(self.keys.bytes(cell));
        let numbered = |number| Some((number, self.waiters.get(number)?));
        let next = |(_, waiter): &(u32, &Waiter)| numbered(waiter.after);
        successors(numbered(self.line.first), next)
            .take(STANDBYS_MAX)
            .find(|(_, waiter)| !waiter.keys.cells().iter().all(is_long_held))
            .map(|(number, _)| number)
    }

    /// Return when that waiter arrived.
    pub fn oldest_arrived_ns(&self) -> Option<u64> {
        Some(self.waiters[self.oldest_waiter()?].arrived_ns)
    }

    /// Note the tickets in the way of a request that has ended without its keys. A cell may be
    /// `NONE`.
    #[inline]
    pub(crate) fn turned_away(&mut self, cells: &[u32], limit: u16, is_try: bool, now: u64) {
        let least_age_ns = if is_try { TRY_AGE_NS } else { YOUNG_NS };
        for &cell in cells {
            let mut number = self.holder(cell);
            // A writer needs all readers to leave, but any free permit serves a semaphore.
            if limit > 1 {
                number = self
                    .holders_with(number)
                    .map_or(number, |holders| holders.tickets.last());
            }
            let ticket = self.tickets.get(number);
            if ticket.is_some_and(|ticket| now.saturating_sub(ticket.began_ns) >= least_age_ns) {
                self.blame(number, cell, is_try, now);
            }
        }
    }

    #[cold]
    fn blame(&mut self, ticket: u32, cell: u32, is_try: bool, now: u64) {
        if self.watch.long_held.contains(self.keys.bytes(cell)) {
            return;
        }
        self.sweep_if_due(now);
        let token = self.tickets[ticket].token;
        let suspects = &mut self.watch.suspects;
        if suspects.len() >= SUSPECTS_MAX && !suspects.contains_key(&token) {
            return;
        }
        let suspect = suspects.entry(token).or_insert(Suspect {
            ticket,
            cell,
            first_ns: now,
            is_overdue: false,
            is_renewed: false,
            reported_ns: None,
        });
        suspect.is_overdue |= is_try || now.saturating_sub(suspect.first_ns) >= GIVE_UPS_APART_NS;
    }

    /// Note that a ticket's lease has just become longer, and report the ticket if it is overdue.
    #[inline]
    pub(crate) fn renewed(&mut self, number: u32, now: u64) {
        if !self.watch.suspects.is_empty() {
            self.check_renewal(number, now);
            self.sweep_if_due(now);
        }
    }

    fn check_renewal(&mut self, number: u32, now: u64) {
        let ticket = &self.tickets[number];
        let Some(suspect) = self.watch.suspects.get_mut(&ticket.token) else {
            return;
        };
        suspect.is_renewed = true;
        let is_due = |reported_ns| now.saturating_sub(reported_ns) >= REPORT_EVERY_NS;
        if suspect.is_overdue && suspect.reported_ns.is_none_or(is_due) {
            suspect.reported_ns = Some(now);
            let cell = suspect.cell;
            let event = Event::Stuck {
                keys: self.copy_keys(&ticket.keys),
                token: ticket.token,
                client: ticket.client,
                held_ns: now.saturating_sub(ticket.began_ns),
                waited_for: self.keys.bytes(cell).to_vec(),
            };
            self.counts.report(|| event);
        }
    }

    fn sweep_if_due(&mut self, now: u64) {
        let watch = &mut self.watch;
        if now < watch.sweep_at_ns {
            return;
        }
        watch.sweep_at_ns = now + SWEEP_EVERY_NS;
        // Cooldowns may last for days, and must not leave the live holders without room.
        let is_full = watch.suspects.len() >= SUSPECTS_MAX;
        watch.suspects.retain(|&token, suspect| {
            suspect.is_held(token, &self.tickets) && (suspect.is_renewed || !is_full)
        });
    }
}
