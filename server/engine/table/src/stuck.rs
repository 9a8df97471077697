//! Finds stuck tickets, which have long kept others out, and the oldest waiter.
//!
//! Only reports depend on this module, so replicas may differ, and an image has none of its state.
//! A cooldown refuses tries too, and a ticket doesn't know the length of its lease. So a refused
//! try counts only if a renewal follows.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use crate::counts::Event;
use crate::patterns::KeyPatterns;
use crate::queues::Waiter;
use crate::table::{MS, Table};
use crate::tickets::Tickets;

const SECOND: u64 = 1000 * MS;
/// A ticket is stuck if two waiters give up behind it at least this far apart.
const GIVE_UPS_APART_NS: u64 = 150 * SECOND;
/// It is also stuck if it refuses a try at this age, and is then renewed. An hourly job's next try
/// is just beyond.
const TRY_AGE_NS: u64 = 55 * 60 * SECOND;
/// Younger tickets aren't noted, so that a busy key costs nothing.
const YOUNG_NS: u64 = SECOND;
/// This is well under a minute, so that a tick that comes early skips nothing.
const REPEAT_AFTER_NS: u64 = 30 * SECOND;
const SWEEP_EVERY_NS: u64 = 10 * SECOND;
const SUSPECTS_MAX: usize = 10_000;
/// A sweep tries to leave room for this many new suspects.
const ROOM: usize = SUSPECTS_MAX / 10;
/// The most tickets that are reported again each minute, so that the log has room for new ones.
const REPEATS_MAX: usize = 10;

/// A ticket that has kept a request out.
struct Suspect {
    /// The ticket's number, and the cell of the key that was wanted. They may have been reused, so
    /// check `is_held` first.
    ticket: u32,
    cell: u32,
    first_give_up_ns: Option<u64>,
    last_give_up_ns: Option<u64>,
    has_refused_try: bool,
    /// When the ticket was last reported, or `None` if it isn't stuck.
    reported_ns: Option<u64>,
}

impl Suspect {
    fn is_held(&self, token: u64, tickets: &Tickets) -> bool {
        tickets
            .get(self.ticket)
            .is_some_and(|ticket| ticket.token == token)
    }

    /// Whether the ticket isn't stuck, and no waiter has recently given up behind it.
    fn can_make_room(&self, now: u64) -> bool {
        let is_old = |last_ns| now.saturating_sub(last_ns) > GIVE_UPS_APART_NS;
        self.reported_ns.is_none() && self.last_give_up_ns.is_none_or(is_old)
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

impl Watch {
    /// Drop up to `count` suspects: those with only tries, then those with the oldest give-ups.
    /// Cooldowns and healthy tickets may last for days, and must not hide a hung holder.
    fn make_room(&mut self, count: usize, now: u64) {
        let mut idle: Vec<_> = self
            .suspects
            .iter()
            .filter(|(_, suspect)| suspect.can_make_room(now))
            .map(|(&token, suspect)| (suspect.last_give_up_ns, token))
            .collect();
        idle.sort_unstable();
        for (_, token) in idle.iter().take(count) {
            self.suspects.remove(token);
        }
    }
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
        self.line.rewind();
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

    /// Report up to `REPEATS_MAX` stuck tickets again, those with the oldest reports first.
    pub(crate) fn report_stuck(&mut self, now: u64) {
        let mut due: Vec<_> = self
            .watch
            .suspects
            .iter()
            .filter(|&(&token, suspect)| suspect.is_held(token, &self.tickets))
            .filter_map(|(&token, suspect)| Some((suspect.reported_ns?, token)))
            .filter(|&(reported_ns, _)| now.saturating_sub(reported_ns) >= REPEAT_AFTER_NS)
            .collect();
        due.sort_unstable();
        for &(_, token) in due.iter().take(REPEATS_MAX) {
            self.report_suspect(token, now);
        }
    }

    pub fn is_stuck(&self, ticket: u32) -> bool {
        let suspect = self.watch.suspects.get(&self.tickets[ticket].token);
        suspect.is_some_and(|suspect| suspect.reported_ns.is_some())
    }

    /// Return the number of the first waiter that isn't a standby, which wants only long-held keys.
    pub fn oldest_waiter(&self) -> Option<u32> {
        let is_long_held = |&cell: &u32| self.watch.long_held.contains(self.keys.bytes(cell));
        let is_standby = |waiter: &Waiter| waiter.keys.cells().iter().all(is_long_held);
        self.line.first_after(&self.waiters, is_standby)
    }

    /// Return when that waiter arrived.
    pub fn oldest_arrived_ns(&self) -> Option<u64> {
        Some(self.waiters[self.oldest_waiter()?].joined_ns)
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
            first_give_up_ns: None,
            last_give_up_ns: None,
            has_refused_try: false,
            reported_ns: None,
        });
        if is_try {
            suspect.has_refused_try = true;
            return;
        }
        suspect.last_give_up_ns = Some(now);
        let first_ns = *suspect.first_give_up_ns.get_or_insert(now);
        if suspect.reported_ns.is_none() && now.saturating_sub(first_ns) >= GIVE_UPS_APART_NS {
            self.report_suspect(token, now);
        }
    }

    /// Note that a ticket's lease has just become longer, and report the ticket if it has refused
    /// a try.
    #[inline]
    pub(crate) fn renewed(&mut self, number: u32, now: u64) {
        if !self.watch.suspects.is_empty() {
            self.check_renewal(number, now);
            self.sweep_if_due(now);
        }
    }

    fn check_renewal(&mut self, number: u32, now: u64) {
        let token = self.tickets[number].token;
        let suspect = self.watch.suspects.get(&token);
        if suspect.is_some_and(|it| it.has_refused_try && it.reported_ns.is_none()) {
            self.report_suspect(token, now);
        }
    }

    /// Report a suspect that is still held. From now on, it is stuck.
    fn report_suspect(&mut self, token: u64, now: u64) {
        let suspect = self.watch.suspects.get_mut(&token);
        let suspect = suspect.expect("only suspects are reported");
        suspect.reported_ns = Some(now);
        let (ticket, cell) = (&self.tickets[suspect.ticket], suspect.cell);
        let event = Event::Stuck {
            keys: self.copy_keys(&ticket.keys),
            token,
            client: ticket.client,
            held_ns: now.saturating_sub(ticket.began_ns),
            waited_for: self.keys.bytes(cell).to_vec(),
        };
        self.counts.report(|| event);
    }

    fn sweep_if_due(&mut self, now: u64) {
        let watch = &mut self.watch;
        if now < watch.sweep_at_ns {
            return;
        }
        watch.sweep_at_ns = now + SWEEP_EVERY_NS;
        watch
            .suspects
            .retain(|&token, suspect| suspect.is_held(token, &self.tickets));
        if let excess @ 1.. = watch.suspects.len().saturating_sub(SUSPECTS_MAX - ROOM) {
            watch.make_room(excess, now);
        }
    }
}
