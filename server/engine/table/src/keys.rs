//! The keys that are held or have waiters. Each key has a cell, which tickets and waiters refer to
//! by number.

use std::hash::{BuildHasher, Hasher};

use ahash::RandomState;
use hashbrown::hash_table::Entry;

use crate::index::Index;
use crate::slab::{NONE, Slab};

/// The maximum length of a key that is stored inline. A UUID string fits within this limit.
const SHORT_BYTES: usize = 38;
/// The most keys in the young part of the index.
const INDEX_YOUNG_MAX: usize = 7168;
/// The number of hints in `Keys::recent`.
const RECENT: usize = 4096;

/// A key's bytes. Short keys are stored inline, with no allocation.
enum Key {
    /// The length, and a buffer that begins with the key.
    Short(u8, [u8; SHORT_BYTES]),
    Long(Box<[u8]>),
}

impl Key {
    const EMPTY: Key = Key::Short(0, [0; SHORT_BYTES]);

    /// Overwrite this key in place. This is faster than constructing a new `Key` and moving it
    /// here.
    #[inline(always)]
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

/// A key that is held or has waiters.
pub struct KeyCell {
    key: Key,
    /// The key's oldest ticket, or `NONE`.
    pub ticket: u32,
    /// The key's queue, or `NONE` if there are no waiters.
    pub queue: u32,
}

/// The keys of a ticket or waiter, stored as cell numbers and sorted by key.
#[derive(Clone)]
pub enum KeyRefs {
    /// One exclusive key.
    One(u32),
    /// One key with a limit above 1. In a ticket, `holders` is the key's entry in
    /// `Sharing::holders`. These fields fit in the space that `Several` needs, so exclusive locks
    /// don't pay for them.
    Shared { cell: u32, limit: u16, holders: u32 },
    /// A set, which is always exclusive. The slice is boxed twice so that this enum has spare tag
    /// values for niche optimisation. This saves 8 bytes for each ticket stored in a slab.
    #[allow(clippy::redundant_allocation)]
    Several(Box<Box<[u32]>>),
}

impl KeyRefs {
    #[inline(always)]
    pub fn new(cells: &[u32], limit: u16) -> Self {
        match *cells {
            [cell] if limit == 1 => KeyRefs::One(cell),
            [cell] => KeyRefs::Shared {
                cell,
                limit,
                holders: NONE,
            },
            _ => KeyRefs::Several(Box::new(cells.into())),
        }
    }

    pub fn cells(&self) -> &[u32] {
        match self {
            KeyRefs::One(cell) | KeyRefs::Shared { cell, .. } => std::slice::from_ref(cell),
            KeyRefs::Several(cells) => cells,
        }
    }

    /// How many holders the ticket or waiter tolerates, including itself.
    pub fn limit(&self) -> u16 {
        match *self {
            KeyRefs::Shared { limit, .. } => limit,
            _ => 1,
        }
    }
}

const _: () = assert!(size_of::<KeyRefs>() <= 16);

/// Where a key was put when it was added.
#[derive(Clone, Copy)]
struct Hint {
    cell: u32,
    /// The bucket in the young part of the index.
    bucket: u32,
}

/// The cells, and an index that finds them by key.
pub struct Keys {
    cells: Slab<KeyCell>,
    index: Index<u32>,
    /// The cells and index buckets of the keys that were granted last, by token. Most tickets are
    /// soon released, and this saves their lookup. An entry is only a hint, and may be stale.
    recent: Box<[Hint; RECENT]>,
    /// The hasher is randomly seeded to prevent hash-flooding attacks. The lock table is still
    /// deterministic, because its behaviour never depends on the index's iteration order.
    hasher: RandomState,
}

#[inline(always)]
pub(crate) fn hash(hasher: &RandomState, key: &[u8]) -> u64 {
    // `hash_one` would add the length, which `write` already includes.
    let mut state = hasher.build_hasher();
    state.write(key);
    state.finish()
}

impl Keys {
    pub fn new() -> Self {
        let recent = Box::new(
            [Hint {
                cell: NONE,
                bucket: 0,
            }; RECENT],
        );
        Keys {
            cells: Slab::new(),
            index: Index::new(INDEX_YOUNG_MAX),
            recent,
            hasher: RandomState::new(),
        }
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.cells.len()
    }

    pub(crate) fn cell_bytes(&self) -> usize {
        self.cells.bytes()
    }

    /// Return a key's cell number, or `NONE`.
    pub fn find(&self, key: &[u8]) -> u32 {
        let found = self.index.find(hash(&self.hasher, key), |&cell| {
            self.cells[cell].key.bytes() == key
        });
        found.copied().unwrap_or(NONE)
    }

    pub fn find_or_add(&mut self, key: &[u8]) -> u32 {
        self.add(key, 0, |_| NONE).unwrap_or_else(|cell| cell)
    }

    /// Add a key, and return its new cell. `hold` gets the cell's number, and returns its ticket,
    /// which has this token. If the key has a cell already, return that as the error.
    #[inline(always)]
    pub fn add(
        &mut self,
        key: &[u8],
        token: u64,
        hold: impl FnOnce(u32) -> u32,
    ) -> Result<u32, u32> {
        let Keys {
            cells,
            index,
            recent,
            hasher,
        } = self;
        let hash_of = |&cell: &u32| hash(hasher, cells[cell].key.bytes());
        match index.entry(
            hash(hasher, key),
            |&cell| cells[cell].key.bytes() == key,
            hash_of,
        ) {
            Entry::Occupied(entry) => Err(*entry.get()),
            Entry::Vacant(entry) => {
                let number = cells.add(KeyCell {
                    key: Key::EMPTY,
                    ticket: NONE,
                    queue: NONE,
                });
                let bucket = entry.insert(number).bucket_index() as u32;
                recent[token as usize % RECENT] = Hint {
                    cell: number,
                    bucket,
                };
                let cell = &mut cells[number];
                cell.key.set(key);
                cell.ticket = hold(number);
                Ok(number)
            }
        }
    }

    /// Note the cell of a ticket that didn't add its key, so that `remove_if` finds it faster.
    pub(crate) fn expect_release(&mut self, token: u64, cell: u32) {
        self.recent[token as usize % RECENT].cell = cell;
    }

    /// Remove a key if `decide` returns true for its cell. Otherwise, return the key's cell number
    /// or `NONE` as the error. It is fastest if `token` is the one that was passed to `add`.
    #[inline(always)]
    pub fn remove_if(
        &mut self,
        key: &[u8],
        token: u64,
        decide: impl Fn(&KeyCell) -> bool,
    ) -> Result<KeyCell, u32> {
        let hint = self.recent[token as usize % RECENT];
        if let Some(cell) = self.cells.get(hint.cell)
            && cell.key.bytes() == key
        {
            if !decide(cell) {
                return Err(hint.cell);
            }
            let is_removed = self
                .index
                .remove_at(hint.bucket as usize, |&cell| cell == hint.cell);
            if is_removed {
                return Ok(self.cells.remove(hint.cell));
            }
        }
        let Keys {
            cells,
            index,
            hasher,
            ..
        } = self;
        let mut number = NONE;
        let is_removed = index.remove_if(
            hash(hasher, key),
            |&cell| cells[cell].key.bytes() == key,
            |&cell| {
                number = cell;
                decide(&cells[cell])
            },
            |&cell| hash(hasher, cells[cell].key.bytes()),
        );
        if is_removed {
            Ok(cells.remove(number))
        } else {
            Err(number)
        }
    }

    /// Remove a cell if its key has no holder and no waiters.
    pub fn remove_if_unused(&mut self, number: u32) {
        let Keys {
            cells,
            index,
            hasher,
            ..
        } = self;
        if cells
            .get(number)
            .is_some_and(|cell| cell.ticket == NONE && cell.queue == NONE)
        {
            let hash_of = |&cell: &u32| hash(hasher, cells[cell].key.bytes());
            index.remove(hash_of(&number), |&other| other == number, hash_of);
            cells.remove(number);
        }
    }

    pub fn get(&self, number: u32) -> Option<&KeyCell> {
        self.cells.get(number)
    }

    pub fn bytes(&self, number: u32) -> &[u8] {
        self.cells[number].key.bytes()
    }

    /// Iterate over the cells and their numbers, starting at `begin`.
    pub fn iter_from(&self, begin: u32) -> impl Iterator<Item = (u32, &[u8])> {
        self.cells
            .iter_from(begin)
            .map(|(number, cell)| (number, cell.key.bytes()))
    }
}

impl std::ops::Index<u32> for Keys {
    type Output = KeyCell;

    fn index(&self, number: u32) -> &KeyCell {
        &self.cells[number]
    }
}

impl std::ops::IndexMut<u32> for Keys {
    fn index_mut(&mut self, number: u32) -> &mut KeyCell {
        &mut self.cells[number]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(token: u64) -> Vec<u8> {
        token.to_string().into()
    }

    #[test]
    fn keys_are_found_and_removed_at_every_size() {
        let mut keys = Keys::new();
        for count in [10, RECENT as u64 + 10, 3 * INDEX_YOUNG_MAX as u64, 10] {
            for token in 0..count {
                keys.add(&key(token), token, |_| token as u32).unwrap();
            }
            for token in (0..count).rev() {
                assert_eq!(
                    keys.remove_if(&key(token), token, |_| true)
                        .ok()
                        .unwrap()
                        .ticket,
                    token as u32
                );
                assert_eq!(keys.find(&key(token)), NONE);
                assert!(token == 0 || keys.bytes(keys.find(&key(token / 2))) == key(token / 2));
            }
            assert_eq!(keys.len(), 0);
        }
    }

    #[test]
    fn a_hint_removes_only_the_key_that_was_asked_for() {
        let mut keys = Keys::new();
        let [first, second] = [1, 2].map(|token| keys.add(&key(token), token, |_| 0).unwrap());
        assert_eq!(keys.remove_if(&key(3), 1, |_| true).err(), Some(NONE));
        assert_eq!(keys.remove_if(&key(1), 1, |_| false).err(), Some(first));
        // The second key has moved since its hint was written.
        keys.recent[2].bucket = keys.recent[1].bucket;
        assert!(keys.remove_if(&key(2), 2, |_| true).is_ok());
        assert_eq!(
            (
                keys.find(&key(1)),
                keys.find(&key(2)),
                keys.get(second).is_some()
            ),
            (first, NONE, false)
        );
    }
}
