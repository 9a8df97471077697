//! Builds a page of tickets or waiters in steps, between which the table serves its clients.

use std::collections::BinaryHeap;

use ticketing_table::slab::Slab;
use ticketing_table::table::Table;

const LIMIT_DEFAULT: u32 = 100;
const LIMIT_MAX: u32 = 5_000;
const PAGE_BYTES_MAX: usize = 1 << 20;
pub const LOOKS_PER_STEP: u32 = 4_096;
const ITEMS_PER_STEP: usize = 256;
/// A listing of any length takes about this many scans, and as small a part of the table at once.
const SCANS_PER_LISTING: usize = 8;

/// Visit the next few items of a slab. Return the number to go on from, or None at the end.
pub fn scan<T>(slab: &Slab<T>, begin: u32, mut visit: impl FnMut(u32, &T)) -> Option<u32> {
    for (number, item) in slab.iter_from(begin) {
        if number - begin >= LOOKS_PER_STEP {
            return Some(number);
        }
        visit(number, item);
    }
    None
}

/// An item's token or join number, and its number in the slab. Another item may get that number
/// later.
pub type Found = (u64, u32);

pub struct Walk<T> {
    /// If this is empty, all keys are listed.
    pub(super) key: Vec<u8>,
    /// Without a key, only the tickets that have a key with this prefix are listed.
    pub(super) prefix: Vec<u8>,
    /// Whether only stuck tickets are listed. There is then no key or prefix.
    pub(super) only_stuck: bool,
    pub(super) after: u64,
    /// Items that are newer than the walk are left out. The scan could find one of them but miss an
    /// older one, which the next page would then skip too.
    pub(super) newest: u64,
    limit: usize,
    /// How many items the scan keeps. It is above `limit`, to show whether another page follows.
    wanted: usize,
    /// Where the scan goes on, while it runs.
    cursor: Option<u32>,
    has_scanned: bool,
    /// The oldest items that the scan has found.
    oldest: BinaryHeap<Found>,
    /// After the scan, the items that have yet to be described, with the oldest last.
    pub(super) rest: Vec<Found>,
    items: Vec<T>,
    bytes: usize,
}

/// The items, and the `after` of the next page if there may be one.
pub type Page<T> = (Vec<T>, Option<u64>);

impl<T: prost::Message> Walk<T> {
    pub fn new(key: Vec<u8>, after: u64, newest: u64, limit: u32) -> Self {
        let limit = if limit == 0 {
            LIMIT_DEFAULT
        } else {
            limit.min(LIMIT_MAX)
        } as usize;
        Walk {
            key,
            prefix: Vec::new(),
            only_stuck: false,
            after,
            newest,
            limit,
            wanted: limit + 1,
            cursor: Some(0),
            has_scanned: false,
            oldest: BinaryHeap::new(),
            rest: Vec::new(),
            items: Vec::new(),
            bytes: 0,
        }
    }

    /// Begin with what the previous page has left. If that runs out, the scan finds enough for
    /// many pages. Tokens and join numbers only rise, so no item can be missing among `rest`.
    pub fn follow(&mut self, rest: Vec<Found>, items_in_table: usize) {
        self.rest = rest;
        self.cursor = None;
        self.wanted += items_in_table / SCANS_PER_LISTING;
    }

    /// Do one step of listing tickets. `describe` gets a ticket's number.
    pub fn tickets(&mut self, table: &Table, describe: impl Fn(u32) -> T) -> Option<Page<T>> {
        let Some(cursor) = self.cursor else {
            return self.describe(|(token, at)| {
                table
                    .tickets
                    .get(at)
                    .filter(|ticket| ticket.token == token)
                    .map(|_| describe(at))
            });
        };
        let next = if self.only_stuck {
            for stuck in table.stuck(self.after).take(self.wanted) {
                self.offer((table.tickets[stuck.ticket].token, stuck.ticket));
            }
            None
        } else if self.key.is_empty() {
            scan(&table.tickets, cursor, |number, ticket| {
                let mut keys = ticket
                    .keys
                    .cells()
                    .iter()
                    .map(|&cell| table.keys.bytes(cell));
                if self.prefix.is_empty() || keys.any(|key| key.starts_with(&self.prefix)) {
                    self.offer((ticket.token, number));
                }
            })
        } else {
            let (_, holders) = table.holders_of(table.keys.find(&self.key), self.after);
            holders
                .take(self.wanted)
                .for_each(|number| self.offer((table.tickets[number].token, number)));
            None
        };
        self.resume_at(next);
        None
    }

    /// Do one step of listing waiters. `describe` gets a waiter's number.
    pub fn waiters(&mut self, table: &Table, describe: impl Fn(u32) -> T) -> Option<Page<T>> {
        let Some(cursor) = self.cursor else {
            return self.describe(|(joined, at)| {
                table
                    .waiters
                    .get(at)
                    .filter(|waiter| waiter.joined == joined)
                    .map(|_| describe(at))
            });
        };
        let cell = table.keys.find(&self.key);
        let queue = table
            .keys
            .get(cell)
            .and_then(|cell| table.queues.get(cell.queue));
        // A queue doesn't list its detached waiters, so only a scan finds them.
        let next = if self.key.is_empty() || queue.is_some_and(|queue| queue.detached > 0) {
            scan(&table.waiters, cursor, |number, waiter| {
                if self.key.is_empty() || waiter.keys.cells().contains(&cell) {
                    self.offer((waiter.joined, number));
                }
            })
        } else {
            let after = self.after;
            self.oldest.clear();
            for number in queue
                .into_iter()
                .flat_map(|queue| queue.attached_after(after))
                .take(self.wanted)
            {
                self.offer((table.waiters[number].joined, number));
            }
            None
        };
        self.resume_at(next);
        None
    }

    fn offer(&mut self, found: Found) {
        if found.0 <= self.after || found.0 > self.newest {
            return;
        }
        if self.oldest.len() < self.wanted {
            self.oldest.push(found);
        } else if let Some(mut youngest) = self.oldest.peek_mut()
            && found < *youngest
        {
            *youngest = found;
        }
    }

    fn resume_at(&mut self, cursor: Option<u32>) {
        self.cursor = cursor;
        self.has_scanned = cursor.is_none();
    }

    /// Sort or describe a few items. `describe` returns None for an item that has left since the
    /// scan.
    fn describe(&mut self, describe: impl Fn(Found) -> Option<T>) -> Option<Page<T>> {
        if !self.oldest.is_empty() {
            let youngest_first = std::iter::from_fn(|| self.oldest.pop());
            self.rest
                .extend(youngest_first.take(LOOKS_PER_STEP as usize));
            return None;
        }
        for _ in 0..ITEMS_PER_STEP {
            if self.rest.is_empty() && !self.has_scanned {
                self.cursor = Some(0);
                return None;
            }
            let Some(found) = self
                .rest
                .last()
                .copied()
                .filter(|_| self.limit > 0 && self.bytes <= PAGE_BYTES_MAX)
            else {
                return Some((
                    std::mem::take(&mut self.items),
                    (!self.rest.is_empty()).then_some(self.after),
                ));
            };
            self.rest.pop();
            self.after = found.0;
            self.limit -= 1;
            if let Some(item) = describe(found) {
                self.bytes += item.encoded_len();
                self.items.push(item);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use ticketing_table::counts::End;
    use ticketing_table::keys::KeyRefs;
    use ticketing_table::table::Limits;

    use super::*;

    fn hold(table: &mut Table, key: u64) -> u64 {
        let cell = table.keys.find_or_add(&key.to_be_bytes());
        table.hold(KeyRefs::One(cell), 1, key, 1000, 0)
    }

    #[test]
    fn pages_list_each_lasting_ticket_once_while_others_come_and_go() {
        const KEYS: u64 = 3 * LOOKS_PER_STEP as u64;
        let mut table = Table::new(0, Limits([0; 9]));
        let mut lasting: Vec<u64> = (0..KEYS).map(|key| hold(&mut table, key)).collect();
        lasting.retain(|token| token % 2 == 0);
        let mut listed = Vec::new();
        let mut next = Some(0);
        let mut steps = 0;
        let mut rest = None;
        while let Some(after) = next {
            let mut walk = Walk::new(Vec::new(), after, table.last_token, u32::MAX);
            if let Some(rest) = rest {
                walk.follow(rest, table.tickets.len());
            }
            let begun = steps;
            let page = loop {
                steps += 1;
                let key = 2 * (steps * 997 % (KEYS / 2));
                table.end(table.ticket_of(&key.to_be_bytes()), End::Released, 0);
                hold(&mut table, key);
                if let Some(page) = walk.tickets(&table, |number| table.tickets[number].token) {
                    break page;
                }
            };
            assert!(page.0.len() <= LIMIT_MAX as usize);
            assert!(steps - begun > (page.0.len() / ITEMS_PER_STEP) as u64);
            listed.extend(page.0);
            next = page.1;
            rest = Some(walk.rest);
        }
        assert!(listed.is_sorted_by(|a, b| a < b));
        listed.retain(|token| token % 2 == 0 && *token <= KEYS);
        assert_eq!(listed, lasting);
    }

    #[test]
    fn a_listing_of_many_pages_takes_few_scans_and_ends_with_the_newest_ticket() {
        const KEYS: u64 = 3000;
        let mut table = Table::new(0, Limits([0; 9]));
        let mut held: Vec<u64> = (0..KEYS).map(|key| hold(&mut table, key)).collect();
        let (mut listed, mut next, mut rest) = (Vec::new(), Some(0), None);
        let mut scans = 0;
        while let Some(after) = next {
            let mut walk = Walk::new(Vec::new(), after, table.last_token, 10);
            if let Some(rest) = rest {
                walk.follow(rest, table.tickets.len());
            }
            let page = (0..9)
                .find_map(|_| walk.tickets(&table, |number| table.tickets[number].token))
                .unwrap();
            scans += usize::from(walk.has_scanned);
            listed.extend(page.0);
            (next, rest) = (page.1, Some(walk.rest));
            if next.is_some() {
                held.push(hold(&mut table, KEYS + after));
            }
        }
        assert_eq!(listed, held);
        assert!(scans <= 2 * SCANS_PER_LISTING, "{scans} scans");
    }

    #[test]
    fn a_page_of_large_items_ends_early() {
        let mut table = Table::new(0, Limits([0; 9]));
        (0..10).for_each(|key| _ = hold(&mut table, key));
        let mut walk = Walk::new(Vec::new(), 0, table.last_token, 0);
        let (items, next) = (0..9)
            .find_map(|_| walk.tickets(&table, |_| vec![0_u8; PAGE_BYTES_MAX / 4]))
            .unwrap();
        assert_eq!((items.len(), next), (4, Some(4)));
    }
}
