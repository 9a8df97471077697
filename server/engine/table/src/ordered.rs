//! An ordered map for a key's waiters or holders.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use crate::slab::NONE;

/// The maximum number of items in `Ordered::head`.
const HEAD_ITEMS: usize = 32;
/// Up to this many queues, and as many shared keys, keep their capacity, so that steady traffic
/// needs no allocations. If all did, a key with one waiter could cost four times as much.
pub(crate) const UNSHRUNK_MAX: usize = 2048;
/// The capacity below which `Ordered::head` isn't shrunk.
const ITEMS_KEPT: usize = 4;

/// Waiters by sequence number, or tickets by token.
#[derive(Default)]
pub struct Ordered {
    /// The first items, as sorted (order, slab index) pairs. Most keys have few, and for those a
    /// plain list is fastest. It is full whenever `tail` has items.
    head: VecDeque<(u64, u32)>,
    /// The items that come after `head`. This is a tree, because clients can add and remove items
    /// in the middle of a long queue.
    tail: BTreeMap<u64, u32>,
}

impl Ordered {
    pub fn len(&self) -> usize {
        self.head.len() + self.tail.len()
    }

    /// The first item, or `NONE`.
    pub fn first(&self) -> u32 {
        self.head.front().map_or(NONE, |&(_, item)| item)
    }

    /// The last item, or `NONE`.
    pub fn last(&self) -> u32 {
        match self.tail.last_key_value() {
            Some((_, &item)) => item,
            None => self.head.back().map_or(NONE, |&(_, item)| item),
        }
    }

    /// The item with this order, or `NONE`.
    pub fn get(&self, order: u64) -> u32 {
        match self.head.get(self.place_in_head(order)) {
            Some(&(other, item)) if other == order => item,
            Some(_) => NONE,
            None => self.tail.get(&order).copied().unwrap_or(NONE),
        }
    }

    /// Iterate over the items whose order is greater than `order`.
    pub fn after(&self, order: u64) -> impl Iterator<Item = u32> {
        let head = self
            .head
            .iter()
            .filter(move |&&(other, _)| other > order)
            .map(|&(_, item)| item);
        head.chain(
            self.tail
                .range((Excluded(order), Unbounded))
                .map(|(_, &item)| item),
        )
    }

    #[inline(always)]
    pub fn insert(&mut self, order: u64, item: u32) {
        if self.head.back().is_some_and(|&(last, _)| last > order) {
            self.head.insert(self.place_in_head(order), (order, item));
            if self.head.len() > HEAD_ITEMS {
                self.tail.extend(self.head.pop_back());
            }
        } else if self.head.len() < HEAD_ITEMS {
            self.head.push_back((order, item));
        } else {
            self.tail.insert(order, item);
        }
    }

    /// Remove an item, which must exist.
    #[inline(always)]
    pub fn remove(&mut self, order: u64) {
        if self.head.front().is_some_and(|&(first, _)| first == order) {
            self.head.pop_front();
        } else if self.tail.remove(&order).is_none() {
            self.head.remove(self.place_in_head(order));
        }
        if !self.tail.is_empty() && self.head.len() < HEAD_ITEMS {
            self.head.extend(self.tail.pop_first());
        }
    }

    /// Free the memory of removed items if most of it is unused.
    #[inline(never)]
    pub(crate) fn shrink(&mut self) {
        if self.head.capacity() > ITEMS_KEPT.max(4 * self.head.len()) {
            // The tail is empty, because the head has room. Shrinking the head in place would leave
            // a gap that is too small for most uses.
            let mut head = VecDeque::with_capacity(ITEMS_KEPT.max(2 * self.head.len()));
            head.append(&mut self.head);
            *self = Ordered {
                head,
                tail: BTreeMap::new(),
            };
        }
    }

    fn place_in_head(&self, order: u64) -> usize {
        self.head.partition_point(|&(other, _)| other < order)
    }
}
