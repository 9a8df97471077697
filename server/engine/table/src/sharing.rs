//! Keys with several holders. See `ticketing_server/table/python/sharing.py` and `grants.py`.
//!
//! A key's cell refers to its oldest ticket, so exclusive requests see a shared key as held. Each
//! shared ticket refers to the `Holders` of its key.

use std::collections::BTreeMap;

use ahash::RandomState;

use crate::constants_gen::HOLDER_LIMIT_SHARED;
use crate::index::Index;
use crate::keys::Names;
use crate::ordered::{Ordered, UNSHRUNK_MAX};
use crate::slab::{Slab, NONE};
use crate::table::{Table, Ticket};

pub(crate) const GRANTS_PER_STEP: usize = 16;
const FURTHER_GRANTS_PER_TURN: usize = 256;
/// The number of shared tickets that fit into their index before it is split.
const INDEX_ROOM: usize = 448;
/// A `Holders` keeps room for this many distinct limits.
const LIMITS_KEPT: usize = 4;

/// The shared tickets of one key.
#[derive(Default)]
pub struct Holders {
    pub tickets: Ordered,
    /// The distinct limits in ascending order, each with its number of tickets.
    limits: Vec<(u16, u32)>,
    /// The key's place in `Sharing::pending`, or 0.
    pending_as: u64,
}

impl Holders {
    /// The smallest limit among the tickets.
    pub fn limit(&self) -> u16 {
        self.limits[0].0
    }

    fn place_of(&self, limit: u16) -> Result<usize, usize> {
        self.limits
            .binary_search_by_key(&limit, |&(other, _)| other)
    }
}

pub struct Sharing {
    /// One entry for each shared key.
    pub holders: Slab<Holders>,
    /// The number of shared tickets.
    pub tickets: usize,
    /// Finds shared tickets by their key, client id and request id.
    owners: Index<u32>,
    hasher: RandomState,
    /// The cells of the keys whose eligible waiters have to wait for a later turn.
    pub(crate) pending: BTreeMap<u64, u32>,
    last_pending: u64,
    /// The grants in this turn that followed another grant of their key.
    pub(crate) further: usize,
}

impl Sharing {
    pub fn new() -> Self {
        Sharing {
            holders: Slab::new(),
            tickets: 0,
            owners: Index::new(INDEX_ROOM),
            hasher: RandomState::new(),
            pending: BTreeMap::new(),
            last_pending: 0,
            further: 0,
        }
    }
}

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
                keys: Names::Shared { holders, .. },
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
        let (owner, Sharing { owners, hasher, .. }) = ((cell, client, request_id), &self.sharing);
        owners
            .find(hasher.hash_one(owner), |&it| {
                owner_of(&self.tickets[it]) == owner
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
        let (ticket, holders) = (self.tickets.change(number, &self.keys), &mut holders[group]);
        ticket.keys = Names::Shared {
            cell,
            limit,
            holders: group,
        };
        holders.tickets.insert(ticket.token, number);
        match holders.place_of(limit) {
            Ok(place) => holders.limits[place].1 += 1,
            Err(place) => holders.limits.insert(place, (limit, 1)),
        }
        let hash_of = |&it: &u32| hasher.hash_one(owner_of(&self.tickets[it]));
        owners.add(hash_of(&number), number, hash_of);
        *tickets += 1;
    }

    /// Take a shared ticket, which had this number in `Table::tickets`, from its key's holders.
    pub(crate) fn remove_holder(&mut self, number: u32, ticket: &Ticket) {
        let Names::Shared {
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
        let hash_of = |&it: &u32| hasher.hash_one(owner_of(&self.tickets[it]));
        owners.remove(
            hasher.hash_one(owner_of(ticket)),
            |&it| it == number,
            hash_of,
        );
        *tickets -= 1;
        let (must_shrink, holders) = (all.len() > UNSHRUNK_MAX, &mut all[group]);
        holders.tickets.remove(ticket.token);
        if must_shrink {
            holders.tickets.shrink();
        }
        let place = holders
            .place_of(limit)
            .expect("a holder's limit is counted");
        holders.limits[place].1 -= 1;
        if holders.limits[place].1 == 0 {
            holders.limits.remove(place);
            if holders.limits.capacity() > LIMITS_KEPT.max(4 * holders.limits.len()) {
                holders.limits = holders.limits.clone();
            }
        }
        self.keys[cell].ticket = holders.tickets.first();
        if holders.tickets.len() == 0 {
            pending.remove(&std::mem::take(&mut holders.pending_as));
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
            if count == 0 || self.sharing.further >= FURTHER_GRANTS_PER_TURN {
                self.add_pending(cell);
                return;
            }
            count -= 1;
            self.sharing.further += 1;
            self.grant_alone(first, now);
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
        let is_new = holders[group].pending_as == 0;
        if is_new {
            *last_pending += 1;
            holders[group].pending_as = *last_pending;
            pending.insert(*last_pending, cell);
        }
        is_new
    }

    /// Give the pending keys one step each in rotation, until this turn's grants are used up.
    pub(crate) fn serve_pending(&mut self, now: u64) {
        while self.sharing.further < FURTHER_GRANTS_PER_TURN {
            let Some((_, cell)) = self.sharing.pending.pop_first() else {
                return;
            };
            let (group, before) = (self.group_of(self.keys[cell].ticket), self.sharing.further);
            self.sharing.holders[group].pending_as = 0;
            self.grant_further(cell, GRANTS_PER_STEP, now);
            self.sharing.further = self.sharing.further.max(before + 1);
        }
    }
}
