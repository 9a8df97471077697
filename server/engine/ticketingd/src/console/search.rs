//! Finds a page of keys in steps, between which the table serves its clients. It keeps only that
//! page.

use std::collections::{BinaryHeap, HashSet};

use ticketing_table::queues::Queue;
use ticketing_table::table::Table;

use crate::admin::walk::LOOKS_PER_STEP;

const KEYS_PER_PAGE: usize = 50;
/// The rank of the key that equals the search text, which sorts before every queue.
const EXACT: i64 = -(1 << 62);

/// Minus the length of a key's queue, and the key. Pages are in this order.
pub type Ranked = (i64, Vec<u8>);

#[derive(Default)]
pub struct Search {
    pub text: Vec<u8>,
    /// The keys that these clients hold or wait for match too.
    pub clients: HashSet<u64>,
    after: Option<Ranked>,
    /// The number of keys that match, and of those that belong on earlier pages.
    pub matching: u64,
    pub passed: u64,
    /// The first keys so far, and one more, which shows that another page follows.
    first: BinaryHeap<Ranked>,
    /// The cell at which the scan goes on.
    cursor: u32,
    /// The last token and join number that were looked at in that cell. One key can take many
    /// steps.
    seen: (u64, u64),
}

pub fn queue_of(table: &Table, cell: u32) -> Option<&Queue> {
    table.queues.get(table.keys.get(cell)?.queue)
}

impl Search {
    pub fn new(text: Vec<u8>, after: Option<Ranked>) -> Self {
        Search {
            text,
            after,
            ..Search::default()
        }
    }

    /// Look at a few more keys. Return whether the scan is finished.
    pub fn step(&mut self, table: &Table) -> bool {
        let begin = self.cursor;
        let mut looks = 0;
        for (cell, key) in table.keys.iter_from(begin) {
            if cell != self.cursor {
                self.cursor = cell;
                self.seen = (0, 0);
            }
            if cell - begin >= LOOKS_PER_STEP {
                return false;
            }
            let has_text =
                self.text.is_empty() || key.windows(self.text.len()).any(|part| part == self.text);
            let is_match = if has_text {
                Some(true)
            } else {
                self.has_client(table, cell, &mut looks)
            };
            match is_match {
                Some(true) => self.offer(key, queue_of(table, cell).map_or(0, Queue::len)),
                Some(false) => {}
                None => return false,
            }
        }
        true
    }

    /// Whether one of the clients holds or waits for a key. None if this step has no looks left to
    /// find out.
    fn has_client(&mut self, table: &Table, cell: u32, looks: &mut u32) -> Option<bool> {
        if self.clients.is_empty() {
            return Some(false);
        }
        let (token, joined) = self.seen;
        let holders = table
            .holders_of(cell, token)
            .1
            .map(|number| &table.tickets[number]);
        let queue = queue_of(table, cell)
            .into_iter()
            .flat_map(|queue| queue.attached_after(joined));
        let waiters = queue.map(|number| &table.waiters[number]);
        let all = holders
            .map(|ticket| (ticket.client, ticket.token, 0))
            .chain(waiters.map(|waiter| (waiter.client, 0, waiter.joined)));
        for (client, token, joined) in all {
            if self.clients.contains(&client) {
                return Some(true);
            }
            self.seen = (self.seen.0.max(token), self.seen.1.max(joined));
            *looks += 1;
            if *looks >= LOOKS_PER_STEP {
                return None;
            }
        }
        Some(false)
    }

    fn offer(&mut self, key: &[u8], waiters: usize) {
        let rank = if key == self.text {
            EXACT
        } else {
            -(waiters as i64)
        };
        let is_before = |other: &Ranked| (rank, key) <= (other.0, &other.1);
        self.matching += 1;
        if self.after.as_ref().is_some_and(is_before) {
            self.passed += 1;
        } else if self.first.len() <= KEYS_PER_PAGE {
            self.first.push((rank, key.into()));
        } else if let Some(mut last) = self.first.peek_mut().filter(|last| is_before(last)) {
            *last = (rank, key.into());
        }
    }

    /// Return the page's keys, and the `after` of the next page if there is one.
    pub fn take_page(&mut self) -> (Vec<Vec<u8>>, Option<Ranked>) {
        let mut first = std::mem::take(&mut self.first).into_sorted_vec();
        let after = (first.len() > KEYS_PER_PAGE).then(|| first[KEYS_PER_PAGE - 1].clone());
        first.truncate(KEYS_PER_PAGE);
        // The scan may have met a key twice, if it was released and acquired again.
        let mut seen = HashSet::new();
        (
            first
                .into_iter()
                .map(|(_, key)| key)
                .filter(|key| seen.insert(key.clone()))
                .collect(),
            after,
        )
    }
}

#[cfg(test)]
mod tests {
    use ticketing_table::constants_gen::HOLDER_LIMIT_SHARED;
    use ticketing_table::keys::KeyRefs;
    use ticketing_table::table::Limits;

    use super::*;

    const MANY: u64 = 3 * LOOKS_PER_STEP as u64;

    /// Return the number of steps.
    fn finish(search: &mut Search, table: &Table) -> usize {
        let is_done = |_: &usize| {
            assert!(search.first.len() <= KEYS_PER_PAGE + 1);
            search.step(table)
        };
        (1..100).find(is_done).unwrap()
    }

    #[test]
    fn many_keys_take_several_steps_and_the_memory_of_one_page() {
        let mut table = Table::new(0, Limits([0; 9]));
        let key = |number: u64| format!("{number:05}").into_bytes();
        for number in (0..MANY).rev() {
            let cell = table.keys.find_or_add(&key(number));
            table.hold(KeyRefs::One(cell), 1, number, 1000, 0);
        }
        let mut search = Search::new(Vec::new(), Some((0, key(9))));
        assert_eq!(
            (finish(&mut search, &table), search.matching, search.passed),
            (3, MANY, 10)
        );
        assert_eq!(
            search.take_page(),
            ((10..60).map(key).collect(), Some((0, key(59))))
        );
    }

    #[test]
    fn the_last_of_many_holders_is_found_in_a_later_step() {
        let mut table = Table::new(0, Limits([0; 9]));
        for (key, clients) in [(b"a", 1..MANY), (b"b", MANY..MANY + 1), (b"c", 0..1)] {
            let cell = table.keys.find_or_add(key);
            for client in clients {
                table.hold(
                    KeyRefs::new(&[cell], HOLDER_LIMIT_SHARED),
                    client,
                    1,
                    1000,
                    0,
                );
            }
        }
        let mut search = Search::new(b"no key".into(), None);
        search.clients.extend([0, MANY - 1]);
        assert_eq!(finish(&mut search, &table), 3);
        assert_eq!(search.take_page(), (vec![b"a".into(), b"c".into()], None));
    }
}
