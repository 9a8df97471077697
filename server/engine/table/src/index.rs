//! A hash table that grows and shrinks in small steps.

use std::mem::replace;

use hashbrown::hash_table::{Entry, HashTable, OccupiedEntry};

/// The number of shards of a large index. They are resized one at a time, because resizing a single
/// table with a million items would stall all clients.
const SHARDS: usize = 256;
/// A shard of up to this size never shrinks.
const SMALL_BYTES: usize = 1024;

/// A hash table that is split into shards while it is large. The caller hashes and compares the items.
pub struct Index<T> {
    /// One shard, or `SHARDS`.
    shards: Vec<HashTable<T>>,
    room: usize,
}

impl<T> Index<T> {
    /// Create an index that holds up to `room` items in a single table, which suits the CPU's cache
    /// best. That table is at most half full, so that lookups are short, and it is never resized.
    pub fn new(room: usize) -> Self {
        Index { shards: vec![HashTable::with_capacity(2 * room)], room }
    }

    /// Choose a shard based on the middle bits of a hash. The lowest and highest bits are avoided
    /// because each shard's hash table uses them internally.
    #[inline(always)]
    fn place(&self, hash: u64) -> usize {
        (hash >> 32) as usize & (self.shards.len() - 1)
    }

    #[inline(always)]
    pub fn find(&self, hash: u64, matches: impl Fn(&T) -> bool) -> Option<&T> {
        self.shards[self.place(hash)].find(hash, matches)
    }

    pub fn find_mut(&mut self, hash: u64, matches: impl Fn(&T) -> bool) -> Option<&mut T> {
        let place = self.place(hash);
        self.shards[place].find_mut(hash, matches)
    }

    /// Add an item that isn't in the index yet.
    pub fn add(&mut self, hash: u64, item: T, hash_of: impl Fn(&T) -> u64) {
        self.shard_with_room(hash, &hash_of).insert_unique(hash, item, hash_of);
    }

    /// Return an item's entry, so that adding a missing item needs no second lookup.
    #[inline(always)]
    pub fn entry(&mut self, hash: u64, matches: impl Fn(&T) -> bool, hash_of: impl Fn(&T) -> u64) -> Entry<'_, T> {
        self.shard_with_room(hash, &hash_of).entry(hash, matches, hash_of)
    }

    /// Remove an item, and return whether it was in the index.
    #[inline(always)]
    pub fn remove(&mut self, hash: u64, matches: impl Fn(&T) -> bool, hash_of: impl Fn(&T) -> u64) -> bool {
        self.remove_if(hash, matches, |_| true, hash_of)
    }

    /// Remove an item if it is still in this bucket, and return whether it was. This needs no lookup,
    /// but it always fails while the index is split.
    #[inline(always)]
    pub fn remove_at(&mut self, bucket: usize, matches: impl FnOnce(&T) -> bool) -> bool {
        let [only] = &mut self.shards[..] else { return false };
        only.get_bucket_entry(bucket).ok().filter(|entry| matches(entry.get())).map(OccupiedEntry::remove).is_some()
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
        let place = self.place(hash);
        let Ok(entry) = self.shards[place].find_entry(hash, matches) else { return false };
        if !decide(entry.get()) {
            return false;
        }
        entry.remove();
        if self.shards.len() > 1 {
            self.shrink(place, hash_of);
        }
        true
    }

    #[inline(always)]
    fn shard_with_room(&mut self, hash: u64, hash_of: impl Fn(&T) -> u64) -> &mut HashTable<T> {
        if matches!(&self.shards[..], [only] if only.len() >= self.room) {
            self.spread(SHARDS, hash_of);
        }
        let place = self.place(hash);
        &mut self.shards[place]
    }

    fn shrink(&mut self, place: usize, hash_of: impl Fn(&T) -> u64) {
        let shard = &mut self.shards[place];
        if shard.capacity() * size_of::<T>() > SMALL_BYTES && shard.len() < shard.capacity() / 8 {
            shard.shrink_to(2 * shard.len(), hash_of);
        } else if place == 0 && self.shards.iter().map(HashTable::len).sum::<usize>() < self.room / 4 {
            // Counting is slow, so only a removal from the first shard does it.
            self.spread(1, hash_of);
        }
    }

    /// Move all items into `count` new shards.
    #[cold]
    fn spread(&mut self, count: usize, hash_of: impl Fn(&T) -> u64) {
        let shards = (0..count).map(|_| HashTable::with_capacity(2 * self.room / count)).collect();
        for item in replace(&mut self.shards, shards).into_iter().flatten() {
            let hash = hash_of(&item);
            let place = self.place(hash);
            self.shards[place].insert_unique(hash, item, &hash_of);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_split_only_while_it_is_large() {
        let hash_of = |&item: &u64| item.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mut index = Index::new(7168);
        for item in 0..100_000 {
            index.add(hash_of(&item), item, hash_of);
            assert_eq!(index.shards.len(), if item < 7168 { 1 } else { SHARDS });
        }
        for item in 100..100_000 {
            assert!(index.remove(hash_of(&item), |&other| other == item, hash_of));
        }
        assert_eq!((index.shards.len(), index.shards[0].len()), (1, 100));
        assert!((0..100).all(|item| index.find(hash_of(&item), |&other| other == item).is_some()));
    }
}
