//! A hash table that grows and shrinks in small steps.

use hashbrown::hash_table::{Entry, HashTable};

/// The number of shards. They are resized one at a time, because resizing a single table with a
/// million items would stall all clients.
const SHARDS: usize = 256;
/// A shard of up to this size never shrinks.
const SMALL_BYTES: usize = 1024;

/// A sharded hash table. The caller hashes and compares the items.
pub struct Index<T> {
    shards: [HashTable<T>; SHARDS],
}

/// Choose a shard based on the middle bits of a hash. The lowest and highest bits are avoided
/// because each shard's hash table uses them internally.
fn shard(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

impl<T> Index<T> {
    /// Create an index with room for `capacity` items in each shard.
    pub fn new(capacity: usize) -> Self {
        Index { shards: std::array::from_fn(|_| HashTable::with_capacity(capacity)) }
    }

    #[inline(always)]
    pub fn find(&self, hash: u64, matches: impl Fn(&T) -> bool) -> Option<&T> {
        self.shards[shard(hash)].find(hash, matches)
    }

    pub fn find_mut(&mut self, hash: u64, matches: impl Fn(&T) -> bool) -> Option<&mut T> {
        self.shards[shard(hash)].find_mut(hash, matches)
    }

    /// Add an item that isn't in the index yet.
    pub fn add(&mut self, hash: u64, item: T, hash_of: impl Fn(&T) -> u64) {
        self.shards[shard(hash)].insert_unique(hash, item, hash_of);
    }

    /// Return an item's entry, so that adding a missing item needs no second lookup.
    #[inline(always)]
    pub fn entry(&mut self, hash: u64, matches: impl Fn(&T) -> bool, hash_of: impl Fn(&T) -> u64) -> Entry<'_, T> {
        self.shards[shard(hash)].entry(hash, matches, hash_of)
    }

    /// Remove an item, and return whether it was in the index.
    #[inline(always)]
    pub fn remove(&mut self, hash: u64, matches: impl Fn(&T) -> bool, hash_of: impl Fn(&T) -> u64) -> bool {
        self.remove_if(hash, matches, |_| true, hash_of)
    }

    /// Find an item, and remove it if `decide` returns true. Return whether it was removed.
    #[inline(always)]
    pub fn remove_if(
        &mut self,
        hash: u64,
        matches: impl Fn(&T) -> bool,
        decide: impl FnOnce(&T) -> bool,
        hash_of: impl Fn(&T) -> u64,
    ) -> bool {
        let shard = &mut self.shards[shard(hash)];
        let Ok(entry) = shard.find_entry(hash, matches) else { return false };
        if !decide(entry.get()) {
            return false;
        }
        entry.remove();
        if shard.capacity() * size_of::<T>() > SMALL_BYTES && shard.len() < shard.capacity() / 8 {
            shard.shrink_to(2 * shard.len(), hash_of);
        }
        true
    }
}
