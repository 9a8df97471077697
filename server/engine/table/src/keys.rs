//! The keys that are held or have waiters. Each key has a slot, which tickets and waiters refer to
//! by number.

use ahash::RandomState;

use crate::index::Index;
use crate::slab::{Slab, NONE};

/// The maximum length of a key that is stored inline. A UUID string fits within this limit.
const SHORT_BYTES: usize = 38;
/// The initial capacity of each shard of the index. Lookups are fastest in a table that is mostly
/// empty.
const SHARD_ROOM: usize = 56;

/// A key's bytes. Short keys are stored inline, with no allocation.
enum Key {
    Short(u8, [u8; SHORT_BYTES]),
    Long(Box<[u8]>),
}

impl Key {
    const EMPTY: Key = Key::Short(0, [0; SHORT_BYTES]);

    /// Overwrite this key in place. This is faster than constructing a new `Key` and moving it
    /// here.
    fn set(&mut self, bytes: &[u8]) {
        match self {
            Key::Short(length, short) if bytes.len() <= SHORT_BYTES => {
                *length = bytes.len() as u8;
                short[..bytes.len()].copy_from_slice(bytes);
            }
            _ => *self = Key::Long(bytes.into()),
        }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Key::Short(length, bytes) => &bytes[..*length as usize],
            Key::Long(bytes) => bytes,
        }
    }
}

pub struct Slot {
    key: Key,
    /// The key's oldest ticket, or `NONE`.
    pub ticket: u32,
    /// The key's queue, or `NONE` if there are no waiters.
    pub queue: u32,
}

/// The keys of a ticket or waiter, stored as slot numbers and sorted by key.
#[derive(Clone)]
pub enum Names {
    One(u32),
    /// One key with a limit above 1. In a ticket, `holders` is the key's entry in `Sharing::holders`.
    /// These fields fit in the space that `Several` needs, so exclusive locks don't pay for them.
    Shared {
        slot: u32,
        limit: u16,
        holders: u32,
    },
    /// The slice is boxed twice so that this enum has spare tag values, which the compiler can use
    /// for niche optimisation. This saves 8 bytes for each ticket stored in a slab.
    #[allow(clippy::redundant_allocation)]
    Several(Box<Box<[u32]>>),
}

impl Names {
    pub fn new(slots: &[u32], limit: u16) -> Self {
        match *slots {
            [slot] if limit == 1 => Names::One(slot),
            [slot] => Names::Shared { slot, limit, holders: NONE },
            _ => Names::Several(Box::new(slots.into())),
        }
    }

    pub fn slots(&self) -> &[u32] {
        match self {
            Names::One(slot) | Names::Shared { slot, .. } => std::slice::from_ref(slot),
            Names::Several(slots) => slots,
        }
    }

    /// How many holders the ticket or waiter tolerates, including itself.
    pub fn limit(&self) -> u16 {
        match *self {
            Names::Shared { limit, .. } => limit,
            _ => 1,
        }
    }
}

const _: () = assert!(size_of::<Names>() <= 16);

pub struct Keys {
    slots: Slab<Slot>,
    index: Index<u32>,
    /// The hasher is randomly seeded to prevent hash-flooding attacks. The lock table is still
    /// deterministic, because its behaviour never depends on the index's iteration order.
    hasher: RandomState,
}

impl Keys {
    pub fn new() -> Self {
        Keys { slots: Slab::new(), index: Index::new(SHARD_ROOM), hasher: RandomState::new() }
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    /// Return a key's slot number, or `NONE`.
    pub fn find(&self, key: &[u8]) -> u32 {
        self.find_hashed(self.hash(key), key)
    }

    pub fn find_hashed(&self, hash: u64, key: &[u8]) -> u32 {
        self.index.find(hash, |&slot| self.slots[slot].key.bytes() == key).copied().unwrap_or(NONE)
    }

    /// Add a key that has no slot yet.
    pub fn add(&mut self, hash: u64, key: &[u8], ticket: u32) -> u32 {
        let number = self.slots.add(Slot { key: Key::EMPTY, ticket, queue: NONE });
        self.slots[number].key.set(key);
        let (slots, hasher) = (&self.slots, &self.hasher);
        self.index.add(hash, number, |&slot| hasher.hash_one(slots[slot].key.bytes()));
        number
    }

    pub fn find_or_add(&mut self, key: &[u8]) -> u32 {
        let hash = self.hash(key);
        match self.find_hashed(hash, key) {
            NONE => self.add(hash, key, NONE),
            slot => slot,
        }
    }

    /// Remove a slot if its key has no holder and no waiters.
    pub fn settle(&mut self, number: u32) {
        let Some(slot) = self.slots.get(number) else { return };
        if slot.ticket == NONE && slot.queue == NONE {
            self.remove(self.hash(slot.key.bytes()), number);
        }
    }

    /// Remove a slot that has neither a ticket nor a queue.
    pub fn remove(&mut self, hash: u64, number: u32) {
        let (slots, hasher) = (&self.slots, &self.hasher);
        self.index.remove(hash, |&other| other == number, |&slot| hasher.hash_one(slots[slot].key.bytes()));
        self.slots.remove(number);
    }

    pub fn get(&self, number: u32) -> Option<&Slot> {
        self.slots.get(number)
    }

    pub fn bytes(&self, number: u32) -> &[u8] {
        self.slots[number].key.bytes()
    }

    /// Iterate over the slots and their numbers, starting at `begin`.
    pub fn iter_from(&self, begin: u32) -> impl Iterator<Item = (u32, &[u8])> {
        self.slots.iter_from(begin).map(|(number, slot)| (number, slot.key.bytes()))
    }
}

impl std::ops::Index<u32> for Keys {
    type Output = Slot;

    fn index(&self, number: u32) -> &Slot {
        &self.slots[number]
    }
}

impl std::ops::IndexMut<u32> for Keys {
    fn index_mut(&mut self, number: u32) -> &mut Slot {
        &mut self.slots[number]
    }
}
