//! Stores items of one type, indexed by small integers. Items are stored in chunks, and empty
//! chunks are freed, so memory use drops as items are removed.
//!
//! Functions that take or return an item by value are inlined, here and in the calling modules.
//! Without inlining, they would spend most of their time copying items to and from the stack.

use std::ops::{Index, IndexMut};

/// A sentinel index meaning "no item".
pub const NONE: u32 = u32::MAX;
/// This many low bits of an index are the position in a chunk. The others select the chunk.
const CHUNK_BITS: u32 = 9;
const CHUNK: usize = 1 << CHUNK_BITS;
/// The initial capacity of the first chunk, in items.
const FIRST_CAPACITY: usize = 16;

enum Entry<T> {
    Used(T),
    /// The next free entry in the same chunk, or `NONE`.
    Free(u32),
}

struct Chunk<T> {
    entries: Vec<Entry<T>>,
    /// The head of the list of free entries, or `NONE`.
    free: u32,
    /// The number of entries that hold an item.
    used: u32,
    /// Whether the chunk is in `Slab::open`.
    is_open: bool,
}

/// An item keeps its index until it is removed. A later item may then get the same index.
pub struct Slab<T> {
    chunks: Vec<Chunk<T>>,
    /// The chunks that may have free entries.
    open: Vec<u32>,
    len: usize,
    /// The number of chunks that have memory.
    allocated: usize,
}

impl<T> Slab<T> {
    pub fn new() -> Self {
        Slab {
            chunks: Vec::new(),
            open: Vec::new(),
            len: 0,
            allocated: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// The memory of the chunks, counting each at its full size.
    pub(crate) fn bytes(&self) -> usize {
        self.allocated * CHUNK * size_of::<Entry<T>>()
    }

    /// Add an item and return its index.
    #[inline(always)]
    pub fn add(&mut self, item: T) -> u32 {
        self.len += 1;
        loop {
            let Some(&number) = self.open.last() else {
                self.open_empty_chunk();
                continue;
            };
            let chunk = &mut self.chunks[number as usize];
            let place = if chunk.free != NONE {
                let place = chunk.free;
                let entry = &mut chunk.entries[place as usize];
                if let Entry::Free(next) = *entry {
                    chunk.free = next;
                }
                *entry = Entry::Used(item);
                place
            } else if chunk.entries.len() < CHUNK {
                if chunk.entries.capacity() == 0 {
                    // The first chunk grows on demand, so that a small table stays small.
                    let capacity = if number == 0 { FIRST_CAPACITY } else { CHUNK };
                    chunk.entries.reserve_exact(capacity);
                    self.allocated += 1;
                }
                chunk.entries.push(Entry::Used(item));
                chunk.entries.len() as u32 - 1
            } else {
                chunk.is_open = false;
                self.open.pop();
                continue;
            };
            chunk.used += 1;
            return number << CHUNK_BITS | place;
        }
    }

    #[cold]
    fn open_empty_chunk(&mut self) {
        // Reuse a chunk that `remove` has freed, if there is one. Such a chunk has no entries and
        // is not in `open`.
        let freed = self
            .chunks
            .iter()
            .position(|chunk| chunk.entries.is_empty());
        let number = freed.unwrap_or_else(|| {
            self.chunks.push(Chunk {
                entries: Vec::new(),
                free: NONE,
                used: 0,
                is_open: false,
            });
            self.chunks.len() - 1
        });
        assert!(number < (NONE >> CHUNK_BITS) as usize, "too many items");
        self.chunks[number].is_open = true;
        self.open.push(number as u32);
    }

    /// Remove an item and return it.
    #[inline(always)]
    pub fn remove(&mut self, number: u32) -> T {
        let place = number & (CHUNK as u32 - 1);
        let chunk = &mut self.chunks[(number >> CHUNK_BITS) as usize];
        let free = Entry::Free(chunk.free);
        let entry = std::mem::replace(&mut chunk.entries[place as usize], free);
        let Entry::Used(item) = entry else {
            panic!("item {number} was removed already");
        };
        chunk.free = place;
        chunk.used -= 1;
        self.len -= 1;
        if chunk.used == 0 && chunk.entries.len() == CHUNK && self.open.len() > 1 {
            // Free the empty chunk. We only do this if another chunk has room, because otherwise
            // the next insertion would have to allocate a new one.
            chunk.entries = Vec::new();
            chunk.free = NONE;
            self.allocated -= 1;
        }
        if !chunk.is_open && !chunk.entries.is_empty() {
            chunk.is_open = true;
            self.open.push(number >> CHUNK_BITS);
        }
        item
    }

    pub fn get(&self, number: u32) -> Option<&T> {
        let chunk = self.chunks.get((number >> CHUNK_BITS) as usize)?;
        match chunk.entries.get(number as usize & (CHUNK - 1))? {
            Entry::Used(item) => Some(item),
            Entry::Free(_) => None,
        }
    }

    /// The number of chunks. It never falls, and an item never moves to another chunk.
    pub(crate) fn chunks(&self) -> usize {
        self.chunks.len()
    }

    /// An index above those of all items.
    pub(crate) fn end(&self) -> u32 {
        (self.chunks.len() as u32) << CHUNK_BITS
    }

    pub(crate) fn in_chunk(&self, chunk: usize) -> impl Iterator<Item = &T> {
        self.chunks[chunk]
            .entries
            .iter()
            .filter_map(|entry| match entry {
                Entry::Used(item) => Some(item),
                Entry::Free(_) => None,
            })
    }

    /// Iterate over every `step`th item. Chunks that contain none of them aren't read.
    pub fn sample(&self, step: usize) -> impl Iterator<Item = &T> {
        let mut seen = 0_usize;
        self.chunks
            .iter()
            .enumerate()
            .flat_map(move |(number, chunk)| {
                let before = seen;
                let taken = seen.div_ceil(step);
                seen += chunk.used as usize;
                self.in_chunk(number)
                    .skip(taken * step - before)
                    .step_by(step)
                    .take(seen.div_ceil(step) - taken)
            })
    }

    pub fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        self.iter_from(0)
    }

    /// Iterate over the items and their indices, starting at `begin`.
    pub fn iter_from(&self, begin: u32) -> impl Iterator<Item = (u32, &T)> {
        let skipped = (begin >> CHUNK_BITS) as usize;
        let mut begin = begin as usize & (CHUNK - 1);
        self.chunks
            .iter()
            .enumerate()
            .skip(skipped)
            .flat_map(move |(number, chunk)| {
                let first = (number as u32) << CHUNK_BITS;
                // Only the first chunk is entered in the middle.
                let entries = chunk.entries.iter().enumerate().skip(begin);
                begin = 0;
                entries.filter_map(move |(place, entry)| match entry {
                    Entry::Used(item) => Some((first | place as u32, item)),
                    Entry::Free(_) => None,
                })
            })
    }
}

impl<T> Index<u32> for Slab<T> {
    type Output = T;

    #[inline(always)]
    fn index(&self, number: u32) -> &T {
        self.get(number).expect("no item has this number")
    }
}

impl<T> IndexMut<u32> for Slab<T> {
    #[inline(always)]
    fn index_mut(&mut self, number: u32) -> &mut T {
        let chunk = &mut self.chunks[(number >> CHUNK_BITS) as usize];
        match &mut chunk.entries[number as usize & (CHUNK - 1)] {
            Entry::Used(item) => item,
            Entry::Free(_) => panic!("no item has this number"),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_sample_is_evenly_spread_over_chunks_with_gaps() {
        let mut slab = super::Slab::new();
        let numbers: Vec<_> = (0..5000).map(|item| slab.add(item)).collect();
        for number in numbers
            .into_iter()
            .filter(|number| number % 3 == 0 || (900..2100).contains(number))
        {
            slab.remove(number);
        }
        for step in [1, 7, 700] {
            assert!(
                slab.sample(step)
                    .eq(slab.iter().map(|(_, item)| item).step_by(step))
            );
        }
    }
}
