//! What a server needs to know to keep a table within its memory. No rule of the table uses this.

use crate::constants_gen::SET_KEYS_MAX;
use crate::slab::NONE;
use crate::table::Table;

/// The weight of a waiter for the largest set. A smaller set weighs less in proportion.
pub const WAITING_SET_WEIGHT: u64 = 20;
/// The weight of a shared ticket, which may have a key of its own.
pub const SHARED_TICKET_WEIGHT: u64 = 2;
/// Waiting sets may have this part of what the tickets leave, so that free keys can be granted.
pub const SETS_PERCENT: u64 = 75;

/// How much more the memory has room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    Light,
    /// There is no room for further waiting sets.
    Crowded,
    /// There is no room for further keys either.
    Heavy,
}

impl Table {
    /// Return the load of this table, if it may weigh `weight_max`.
    pub fn load(&self, weight_max: u64) -> Load {
        let of_sets = self.weight_of_sets();
        match weight_max.checked_sub(self.weight()) {
            None => Load::Heavy,
            Some(free) if of_sets > (free + of_sets) * SETS_PERCENT / 100 => Load::Crowded,
            Some(_) => Load::Light,
        }
    }

    /// Return how many exclusive keys would need as much memory as the tickets and the waiting
    /// sets.
    pub fn weight(&self) -> u64 {
        self.held_keys as u64
            + (SHARED_TICKET_WEIGHT - 1) * self.sharing.tickets as u64
            + self.weight_of_sets()
    }

    /// Return the waiting sets' part of the weight.
    pub fn weight_of_sets(&self) -> u64 {
        WAITING_SET_WEIGHT * self.waiting_set_keys as u64 / SET_KEYS_MAX as u64
    }

    /// Return whether this acquire request has a ticket or a waiter already.
    pub fn knows_request(&self, client: u64, request_id: u64, first_key: &[u8]) -> bool {
        let cell = self.keys.find(first_key);
        cell != NONE
            && (self.ticket_of_request(cell, client, request_id) != NONE
                || self
                    .waiters_of(client, request_id)
                    .any(|waiter| self.waiters[waiter].keys.cells()[0] == cell))
    }
}
