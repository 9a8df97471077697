//! Tracks deadlines for a very large number of items, most of which are removed before they expire.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::mem::take;

/// A time that is later than any deadline.
pub const NEVER: u64 = 1 << 63;
/// The maximum number of entries in one heap.
const HEAP_ENTRIES: usize = 1 << 14;
/// The number of stale entries that even an empty table tolerates.
const STALE_MIN: usize = 256;
/// The newest heap is cleaned up whenever it has grown by this much. Most of those items have ended
/// by then, so the older heaps get few stale entries, and seldom need a look.
const FRESH_MAX: usize = HEAP_ENTRIES / 4;
/// The number of stale entries above which even a large table is cleaned up. The limit is
/// needed because `first_due` may have to skip all of them at once.
const STALE_MAX: usize = 1 << 17;
/// `prune` cleans up one extra heap per this many units of work, so that it keeps up with clients.
const WORK_PER_HEAP: usize = 512;
/// The maximum number of heaps that `prune` cleans up in one call.
const PRUNED_HEAPS_MAX: usize = 8;

/// One deadline. The struct is packed, because padding would cost four bytes per ticket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
pub struct Entry {
    pub due_ns: u64,
    /// The tie-breaker for equal deadlines. This is the token for a ticket, or the sequence number
    /// for a waiter.
    pub order: u64,
    /// The slab index of the ticket or waiter.
    pub item: u32,
}

type Heap = BinaryHeap<Reverse<Entry>>;

/// A priority queue with lazy deletion: stale entries stay until they reach the front or become too
/// numerous. This makes adding and removing items cheap. The caller decides which entries are still
/// valid.
///
/// The entries are spread over several heaps, which are cleaned up one at a time. Cleaning up a
/// single heap with millions of entries would stall all clients.
pub struct Deadlines {
    /// The heap that receives new entries.
    newest: Heap,
    /// The number of entries that were added to `newest` since it was cleaned up.
    fresh: usize,
    /// The heaps that no longer receive entries, oldest first.
    older: VecDeque<Heap>,
    /// The first entry and the position of each older heap that has one, so that nothing scans them
    /// all.
    firsts: BinaryHeap<(Reverse<Entry>, usize)>,
    /// A lower bound on all deadlines: no item expires before this time.
    pub floor_ns: u64,
}

impl Deadlines {
    pub fn new() -> Self {
        Deadlines {
            newest: Heap::new(),
            fresh: 0,
            older: VecDeque::new(),
            firsts: BinaryHeap::new(),
            floor_ns: 0,
        }
    }

    #[inline(always)]
    pub fn add(&mut self, due_ns: u64, order: u64, item: u32) {
        if self.newest.len() == HEAP_ENTRIES {
            self.older.push_back(take(&mut self.newest));
            self.fresh = 0;
            self.rebuild_firsts();
        }
        self.fresh += 1;
        self.newest.push(Reverse(Entry {
            due_ns,
            order,
            item,
        }));
    }

    #[cold]
    fn rebuild_firsts(&mut self) {
        self.firsts.clear();
        self.firsts.extend(
            self.older
                .iter()
                .enumerate()
                .filter_map(|(at, heap)| Some((*heap.peek()?, at))),
        );
    }

    /// Return the first entry of all heaps, which may be stale.
    fn peek(&self) -> Option<Reverse<Entry>> {
        self.newest
            .peek()
            .copied()
            .max(self.firsts.peek().map(|&(first, _)| first))
    }

    /// The memory of the heaps that no longer receive entries.
    pub(crate) fn bytes(&self) -> usize {
        self.older.len() * HEAP_ENTRIES * size_of::<Entry>()
    }

    /// Return a lower bound on the earliest deadline. The value is exact unless the first entry is
    /// stale.
    pub fn earliest_ns(&self) -> u64 {
        self.peek()
            .map_or(NEVER, |Reverse(entry)| entry.due_ns.max(self.floor_ns))
    }

    /// If the earliest deadline has passed, return that deadline and its item's index.
    pub fn first_due(
        &mut self,
        now_ns: u64,
        is_valid: impl Fn(&Entry) -> bool,
    ) -> Option<(u64, u32)> {
        let first = self.first(is_valid)?;
        let at_ns = first.due_ns.max(self.floor_ns);
        (at_ns <= now_ns).then_some((at_ns, first.item))
    }

    /// Return the first valid entry. Stale entries ahead of it are removed, so `earliest_ns` is
    /// exact afterwards.
    fn first(&mut self, is_valid: impl Fn(&Entry) -> bool) -> Option<Entry> {
        let skip_stale = |heap: &mut Heap| {
            while heap.peek().is_some_and(|Reverse(entry)| !is_valid(entry)) {
                heap.pop();
            }
        };
        loop {
            let first = self.peek()?;
            if is_valid(&first.0) {
                return Some(first.0);
            }
            if self.newest.peek() == Some(&first) {
                skip_stale(&mut self.newest);
            } else if let Some((_, at)) = self.firsts.pop() {
                skip_stale(&mut self.older[at]);
                self.firsts
                    .extend(self.older[at].peek().map(|&next| (next, at)));
            }
        }
    }

    /// Remove some stale entries if there are too many. `valid` is the number of valid entries, and
    /// `work` is how much the table has done since the last call.
    pub fn prune(&mut self, valid: usize, work: usize, is_valid: impl Fn(&Entry) -> bool) {
        if self.fresh >= FRESH_MAX {
            self.newest.retain(|Reverse(entry)| is_valid(entry));
            self.fresh = 0;
        }
        for _ in 0..PRUNED_HEAPS_MAX.min(1 + work / WORK_PER_HEAP) {
            // Count the space that the heaps occupy, so that nearly empty heaps are merged too.
            let space = self.older.len() * HEAP_ENTRIES + self.newest.len();
            if space <= valid + valid.min(STALE_MAX) + STALE_MIN {
                break;
            }
            let is_newest = self.older.is_empty();
            let mut entries = self
                .older
                .pop_front()
                .unwrap_or_else(|| take(&mut self.newest))
                .into_vec();
            self.rebuild_firsts();
            entries.retain(|Reverse(entry)| is_valid(entry));
            // Duplicates arise if a client repeats a request within one batch.
            entries.sort_unstable_by_key(|&Reverse(entry)| entry);
            entries.dedup();
            if is_newest {
                self.newest = entries.into();
                self.fresh = 0;
                break;
            }
            for Reverse(entry) in entries {
                self.add(entry.due_ns, entry.order, entry.item);
            }
        }
        // A small heap keeps its memory, so that steady traffic allocates nothing.
        if valid < STALE_MIN
            && self.newest.len() < 4 * STALE_MIN
            && self.newest.capacity() > HEAP_ENTRIES / 2
        {
            self.newest.shrink_to_fit();
        }
    }
}

#[test]
fn entries_of_many_heaps_come_out_in_order_while_the_heaps_are_pruned() {
    const COUNT: u64 = 100_003;
    let mut deadlines = Deadlines::new();
    (0..COUNT).for_each(|order| deadlines.add(order * 7_919 % COUNT, order, 0));
    for next in (0..COUNT).step_by(3) {
        let is_valid = |entry: &Entry| entry.due_ns >= next && entry.due_ns.is_multiple_of(3);
        assert_eq!(
            (
                deadlines.first_due(NEVER, is_valid),
                deadlines.earliest_ns()
            ),
            (Some((next, 0)), next)
        );
        if next % 1_000 == 0 {
            deadlines.prune((COUNT - next) as usize / 3, 0, is_valid);
        }
    }
}
