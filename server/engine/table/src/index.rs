//! A hash table that grows and shrinks in small steps, and keeps its newest items close together.

use hashbrown::hash_table::{Entry, HashTable};

/// The number of shards for the older items. They are resized one at a time, because resizing a
/// single table with a million items would stall all clients.
const SHARDS: usize = 256;
/// A shard of up to this size never shrinks.
const SMALL_BYTES: usize = 1024;
/// The distance between the buckets that `evict_if_full` visits. It is odd, so that it reaches them
/// all.
const STRIDE: usize = 40_503;

/// A hash table in two parts. The caller hashes and compares the items.
pub struct Index<T> {
    /// Every item begins here, and most are removed soon. This table fits into the CPU's cache. It
    /// is at most half full, so that lookups are short, and it is never resized.
    young: HashTable<T>,
    /// The most items in `young`.
    young_max: usize,
    /// The bucket of `young` that `evict_next` visited last.
    cursor: usize,
    /// The items that had to leave `young`, in `SHARDS` tables. There are no tables while there are
    /// no such items.
    old: Vec<HashTable<T>>,
    old_items: usize,
}

/// Choose a shard based on the middle bits of a hash. The lowest and highest bits are avoided
/// because each shard's hash table uses them internally.
#[inline(always)]
fn shard_of(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

impl<T> Index<T> {
    /// Create an index that holds up to `young_max` young items.
    pub fn new(young_max: usize) -> Self {
        Index {
            young: HashTable::with_capacity(2 * young_max),
            young_max,
            cursor: 0,
            old: Vec::new(),
            old_items: 0,
        }
    }

    #[inline(always)]
    pub fn find(&self, hash: u64, matches: impl Fn(&T) -> bool) -> Option<&T> {
        self.young
            .find(hash, &matches)
            .or_else(|| self.old.get(shard_of(hash))?.find(hash, &matches))
    }

    pub fn find_mut(&mut self, hash: u64, matches: impl Fn(&T) -> bool) -> Option<&mut T> {
        self.young
            .find_mut(hash, &matches)
            .or_else(|| self.old.get_mut(shard_of(hash))?.find_mut(hash, &matches))
    }

    /// Add an item that isn't in the index yet.
    pub fn add(&mut self, hash: u64, item: T, hash_of: impl Fn(&T) -> u64) {
        self.evict_if_full(&hash_of);
        self.young.insert_unique(hash, item, hash_of);
    }

    /// Return an item's entry, so that adding a missing item needs no second lookup. An occupied
    /// entry must stay.
    #[inline(always)]
    pub fn entry(
        &mut self,
        hash: u64,
        matches: impl Fn(&T) -> bool,
        hash_of: impl Fn(&T) -> u64,
    ) -> Entry<'_, T> {
        self.evict_if_full(&hash_of);
        match self
            .old
            .get_mut(shard_of(hash))
            .map(|shard| shard.find_entry(hash, &matches))
        {
            Some(Ok(entry)) => Entry::Occupied(entry),
            _ => self.young.entry(hash, matches, hash_of),
        }
    }

    /// Remove an item, and return whether it was in the index.
    #[inline(always)]
    pub fn remove(
        &mut self,
        hash: u64,
        matches: impl Fn(&T) -> bool,
        hash_of: impl Fn(&T) -> u64,
    ) -> bool {
        self.remove_if(hash, matches, |_| true, hash_of)
    }

    /// Remove an item if it is still in the bucket to which it was added, and return whether it
    /// was. This needs no lookup.
    #[inline(always)]
    pub fn remove_at(&mut self, bucket: usize, matches: impl FnOnce(&T) -> bool) -> bool {
        match self.young.get_bucket_entry(bucket) {
            Ok(entry) if matches(entry.get()) => {
                entry.remove();
                true
            }
            _ => false,
        }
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
        let young = self.young.find_entry(hash, &matches).ok();
        let is_old = young.is_none();
        let found = young.or_else(|| {
            self.old
                .get_mut(shard_of(hash))?
                .find_entry(hash, &matches)
                .ok()
        });
        let Some(entry) = found else {
            return false;
        };
        if !decide(entry.get()) {
            return false;
        }
        entry.remove();
        if is_old {
            self.shrink(shard_of(hash), hash_of);
        }
        true
    }

    #[inline(always)]
    fn evict_if_full(&mut self, hash_of: impl Fn(&T) -> u64) {
        while self.young.len() >= self.young_max {
            self.evict_next(&hash_of);
        }
    }

    /// Move the item in the next bucket, if any, to its shard. The longer an item stays, the
    /// likelier it is to move.
    #[inline(never)]
    fn evict_next(&mut self, hash_of: impl Fn(&T) -> u64) {
        self.cursor = (self.cursor + STRIDE) & (self.young.num_buckets() - 1);
        let Ok(entry) = self.young.get_bucket_entry(self.cursor) else {
            return;
        };
        let hash = hash_of(entry.get());
        let (item, _) = entry.remove();
        self.old.resize_with(SHARDS, HashTable::new);
        self.old[shard_of(hash)].insert_unique(hash, item, hash_of);
        self.old_items += 1;
    }

    /// Free memory after an item has left this shard.
    fn shrink(&mut self, shard: usize, hash_of: impl Fn(&T) -> u64) {
        let shard = &mut self.old[shard];
        self.old_items -= 1;
        if self.old_items == 0 {
            self.old = Vec::new();
        } else if shard.capacity() * size_of::<T>() > SMALL_BYTES
            && shard.len() < shard.capacity() / 8
        {
            shard.shrink_to(2 * shard.len(), hash_of);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_of(item: &u64) -> u64 {
        ahash::RandomState::with_seeds(1, 2, 3, 4).hash_one(item)
    }

    fn add(index: &mut Index<u64>, item: u64) -> bool {
        let entry = index.entry(hash_of(&item), |&other| other == item, hash_of);
        let is_new = matches!(entry, Entry::Vacant(_));
        entry.or_insert(item);
        is_new
    }

    fn remove(index: &mut Index<u64>, item: u64) -> bool {
        index.remove(hash_of(&item), |&other| other == item, hash_of)
    }

    #[test]
    fn an_index_has_shards_only_while_it_is_large() {
        let mut index = Index::new(7168);
        let buckets = index.young.num_buckets();
        for item in 0..100_000 {
            assert!(add(&mut index, item));
            assert_eq!(index.old.len(), if item < 7168 { 0 } else { SHARDS });
        }
        assert!(
            (0..100_000).all(|item| index.find(hash_of(&item), |&other| other == item).is_some())
        );
        assert!((0..100_000).all(|item| !add(&mut index, item)
            && remove(&mut index, item)
            && !remove(&mut index, item)));
        assert_eq!(
            (
                index.old.len(),
                index.young.len(),
                index.young.num_buckets()
            ),
            (0, 0, buckets)
        );
    }

    #[test]
    fn items_that_come_and_go_soon_stop_changing_the_shards() {
        let mut index = Index::new(7168);
        assert!((0..100_000).all(|item| add(&mut index, item)));
        let mut aged = 0;
        for _ in 0..50 {
            let before = index.old_items;
            assert!((100_000..102_000).all(|item| add(&mut index, item)));
            aged = index.old_items - before;
            assert!((100_000..102_000).all(|item| remove(&mut index, item)));
        }
        assert_eq!(aged, 0);
    }
}
