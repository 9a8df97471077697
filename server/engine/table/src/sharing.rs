//! Keys with several holders: semaphores and read locks.
//!
//! A key's cell refers to its oldest ticket, so exclusive requests see a shared key as held. Each
//! shared ticket refers to the `Holders` of its key.
//!
//! One release may unblock any number of readers, so they are granted in bounded *steps*. A key
//! with eligible waiters left becomes *pending*. Those waiters stay in their queue until a later
//! turn serves them, so nobody overtakes them.

use std::collections::BTreeMap;

use ahash::RandomState;

use crate::constants_gen::HOLDER_LIMIT_SHARED;
use crate::index::Index;
use crate::keys::KeyRefs;
use crate::ordered::{Ordered, UNSHRUNK_MAX};
use crate::slab::{NONE, Slab};
use crate::table::{Table, Ticket};

/// The most waiters that one step grants a key to.
pub(crate) const GRANTS_PER_STEP: usize = 16;
/// The limit on `Sharing::further_grants`.
const FURTHER_GRANTS_PER_TURN: usize = 256;
/// The number of shared tickets that fit into their index before it is split.
const INDEX_YOUNG_MAX: usize = 448;
/// A `Holders` keeps capacity for this many distinct limits.
const LIMITS_KEPT: usize = 4;

/// How many of a key's tickets have this limit.
#[derive(Clone, Copy)]
struct LimitCount {
    limit: u16,
    tickets: u32,
}

/// The shared tickets of one key.
#[derive(Default)]
pub struct Holders {
    pub tickets: Ordered,
    /// The distinct limits in ascending order, each with its number of tickets.
    limits: Vec<LimitCount>,
    /// The key's place in `Sharing::pending`, or 0.
    pending_serial: u64,
}

impl Holders {
    /// The smallest limit among the tickets.
    pub fn limit(&self) -> u16 {
        self.limits[0].limit
    }

    fn place_of(&self, limit: u16) -> Result<usize, usize> {
        self.limits
            .binary_search_by_key(&limit, |count| count.limit)
    }
}

/// The state that only shared keys need.
pub struct Sharing {
    /// One entry for each shared key.
    pub holders: Slab<Holders>,
    /// The number of shared tickets.
    pub tickets: usize,
    /// Finds shared tickets by their key, client id and request id.
    owners: Index<u32>,
    hasher: RandomState,
    /// The cells of the pending keys, by a serial number that gives the order of service.
    pub(crate) pending: BTreeMap<u64, u32>,
    /// The last serial number that was used in `pending`.
    last_pending: u64,
    /// The grants in this turn that followed another grant of their key.
    pub(crate) further_grants: usize,
}

impl Sharing {
    pub fn new() -> Self {
        Sharing {
            holders: Slab::new(),
            tickets: 0,
            owners: Index::new(INDEX_YOUNG_MAX),
            hasher: RandomState::new(),
            pending: BTreeMap::new(),
            last_pending: 0,
            further_grants: 0,
        }
    }
}

/// Return a shared ticket's identity in `Sharing::owners`: its cell, client id and request id.
fn owner_of(ticket: &Ticket) -> (u32, u64, u64) {
    (ticket.keys.cells()[0], ticket.owner, ticket.request_id)
}

impl Table {
    // Holders

    /// Return the entry in `Sharing::holders` for a ticket's key, or `NONE` if the ticket is
    /// exclusive or is itself `NONE`.
    fn group_of(&self, ticket: u32) -> u32 {
        match self.tickets.get(ticket) {
            Some(&Ticket {
                keys: KeyRefs::Shared { holders, .. },
                ..
            }) => holders,
            _ => NONE,
        }
    }

    /// If a ticket is shared, return all holders of its key.
    pub fn holders_with(&self, ticket: u32) -> Option<&Holders> {
        self.sharing.holders.get(self.group_of(ticket))
    }

    /// Whether a key's holders and a request with this limit tolerate each other.
    #[inline(always)]
    pub(crate) fn has_room(&self, cell: u32, limit: u16) -> bool {
        let oldest = self.keys[cell].ticket;
        oldest == NONE || (limit > 1 && self.admits(oldest, limit))
    }

    fn admits(&self, oldest: u32, limit: u16) -> bool {
        self.holders_with(oldest).is_some_and(|holders| {
            let smallest = limit.min(holders.limit());
            holders.tickets.len() < smallest.into() || smallest == HOLDER_LIMIT_SHARED
        })
    }

    /// Return an owner's shared ticket for a key, or `NONE`.
    pub(crate) fn shared_ticket_of(&self, cell: u32, client: u64, request_id: u64) -> u32 {
        let owner = (cell, client, request_id);
        let Sharing { owners, hasher, .. } = &self.sharing;
        owners
            .find(hasher.hash_one(owner), |&other| {
                owner_of(&self.tickets[other]) == owner
            })
            .copied()
            .unwrap_or(NONE)
    }

    /// Make a new shared ticket a holder of its key. Its token must be the key's highest.
    pub(crate) fn add_holder(&mut self, number: u32, cell: u32, limit: u16) {
        let mut group = self.group_of(self.keys[cell].ticket);
        let Sharing {
            holders,
            tickets,
            owners,
            hasher,
            ..
        } = &mut self.sharing;
        if group == NONE {
            group = holders.add(self.spare.take_holders());
            self.keys[cell].ticket = number;
        }
        let ticket = self.tickets.change(number, &self.keys);
        let holders = &mut holders[group];
        ticket.keys = KeyRefs::Shared {
            cell,
            limit,
            holders: group,
        };
        holders.tickets.insert(ticket.token, number);
        match holders.place_of(limit) {
            Ok(place) => holders.limits[place].tickets += 1,
            Err(place) => holders
                .limits
                .insert(place, LimitCount { limit, tickets: 1 }),
        }
        let hash_of = |&other: &u32| hasher.hash_one(owner_of(&self.tickets[other]));
        owners.add(hash_of(&number), number, hash_of);
        *tickets += 1;
    }

    /// Take a shared ticket, which had this number in `Table::tickets`, from its key's holders.
    pub(crate) fn remove_holder(&mut self, number: u32, ticket: &Ticket) {
        let KeyRefs::Shared {
            cell,
            limit,
            holders: group,
        } = ticket.keys
        else {
            unreachable!("an exclusive ticket")
        };
        let Sharing {
            holders: all,
            tickets,
            owners,
            hasher,
            pending,
            ..
        } = &mut self.sharing;
        let hash_of = |&other: &u32| hasher.hash_one(owner_of(&self.tickets[other]));
        owners.remove(
            hasher.hash_one(owner_of(ticket)),
            |&other| other == number,
            hash_of,
        );
        *tickets -= 1;
        let must_shrink = all.len() > UNSHRUNK_MAX;
        let holders = &mut all[group];
        holders.tickets.remove(ticket.token);
        if must_shrink {
            holders.tickets.shrink();
        }
        let place = holders
            .place_of(limit)
            .expect("a holder's limit is counted");
        holders.limits[place].tickets -= 1;
        if holders.limits[place].tickets == 0 {
            holders.limits.remove(place);
            if holders.limits.capacity() > LIMITS_KEPT.max(4 * holders.limits.len()) {
                // The clone has no spare capacity.
                holders.limits = holders.limits.clone();
            }
        }
        self.keys[cell].ticket = holders.tickets.first();
        if holders.tickets.len() == 0 {
            pending.remove(&holders.pending_serial);
            holders.pending_serial = 0;
            self.spare.keep_holders(all.remove(group));
        }
    }

    // Further grants

    /// Grant a shared key to up to `count` waiters, and leave the rest for a later turn.
    pub(crate) fn grant_further(&mut self, cell: u32, mut count: usize, now: u64) {
        loop {
            let first = self.first_waiter(cell);
            if first == NONE || !self.can_be_granted(first) {
                return;
            }
            if count == 0 || self.sharing.further_grants >= FURTHER_GRANTS_PER_TURN {
                self.add_pending(cell);
                return;
            }
            count -= 1;
            self.sharing.further_grants += 1;
            self.grant_one(first, now);
        }
    }

    /// Add a shared key to the pending keys. Return false if it is pending already.
    pub(crate) fn add_pending(&mut self, cell: u32) -> bool {
        let group = self.group_of(self.keys[cell].ticket);
        let Sharing {
            holders,
            pending,
            last_pending,
            ..
        } = &mut self.sharing;
        let is_new = holders[group].pending_serial == 0;
        if is_new {
            *last_pending += 1;
            holders[group].pending_serial = *last_pending;
            pending.insert(*last_pending, cell);
        }
        is_new
    }

    /// Give the pending keys one step each in rotation, until this turn's grants are used up.
    pub(crate) fn serve_pending(&mut self, now: u64) {
        while self.sharing.further_grants < FURTHER_GRANTS_PER_TURN {
            let Some((_, cell)) = self.sharing.pending.pop_first() else {
                return;
            };
            let group = self.group_of(self.keys[cell].ticket);
            let before = self.sharing.further_grants;
            self.sharing.holders[group].pending_serial = 0;
            self.grant_further(cell, GRANTS_PER_STEP, now);
            // The waiters may have left meanwhile. Finding that out counts as one grant.
            self.sharing.further_grants = self.sharing.further_grants.max(before + 1);
        }
    }
}
