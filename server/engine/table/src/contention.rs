//! Adds up the waiting on each contended key, to report the keys with the most.
//!
//! Only reports depend on this module, so replicas may differ, and an image has none of its state.
//!
//! A key gets a tally when one of its tickets has been in a waiter's way. A set's wait therefore
//! doesn't count for those of its keys that were free all along.

use std::cmp::Reverse;

use ahash::RandomState;
use hashbrown::HashTable;

use crate::constants_gen::KEY_BYTES_MAX;
use crate::counts::{ContendedKey, Event, Hold, Wait};
use crate::keys::hash;
use crate::table::Table;

const TALLIES_MAX: usize = 256;
const REPORTED_MAX: usize = 5;

/// The waits for one key that have ended, with the longest hold and the longest wait.
struct Tally {
    /// A copy of the key, because its cell may be gone between two requests.
    buffer: [u8; KEY_BYTES_MAX],
    key_bytes: usize,
    hash: u64,
    /// The most waiting that the key can have had before it got this tally.
    floor_ns: u64,
    total_ns: u64,
    waits: u64,
    gave_up: u64,
    hold: Hold,
    wait: Wait,
}

impl Tally {
    #[inline(always)]
    fn key(&self) -> &[u8] {
        &self.buffer[..self.key_bytes]
    }

    fn rank(&self) -> u64 {
        self.floor_ns.saturating_add(self.total_ns)
    }

    fn contended(&self) -> ContendedKey {
        ContendedKey {
            key: self.key().to_vec(),
            waits: self.waits,
            total_wait_ns: self.total_ns,
            gave_up: self.gave_up,
        }
    }
}

/// At most `TALLIES_MAX` tallies. Their memory is reserved, so that no request allocates any.
pub(crate) struct Contention {
    tallies: Vec<Tally>,
    /// The position of each tally, by its key.
    index: HashTable<usize>,
    hasher: RandomState,
    /// The cell and the position that were used last. A hand-off needs the same tally twice, and
    /// this saves a lookup. It is only a hint, and may be stale.
    recent: (u32, usize),
    /// The `floor_ns` of a new tally.
    floor_ns: u64,
    last_minute: Vec<ContendedKey>,
}

impl Contention {
    pub fn new() -> Self {
        Contention {
            tallies: Vec::with_capacity(TALLIES_MAX),
            index: HashTable::with_capacity(TALLIES_MAX),
            hasher: RandomState::new(),
            recent: (0, 0),
            floor_ns: 0,
            last_minute: Vec::new(),
        }
    }

    /// Return the position of a key's tally, or the key's hash as the error.
    #[inline(always)]
    fn find(&mut self, cell: u32, key: &[u8]) -> Result<usize, u64> {
        let has_key = |&at: &usize| self.tallies.get(at).is_some_and(|tally| tally.key() == key);
        if self.recent.0 != cell || !has_key(&self.recent.1) {
            let hash = hash(&self.hasher, key);
            self.recent = (cell, *self.index.find(hash, has_key).ok_or(hash)?);
        }
        Ok(self.recent.1)
    }

    /// Add a tally for a key that has none, and return its position.
    fn add(&mut self, cell: u32, key: &[u8], hash: u64) -> usize {
        if self.tallies.len() == TALLIES_MAX {
            self.drop_lesser_half();
        }
        let at = self.tallies.len();
        self.tallies.push(Tally {
            buffer: [0; KEY_BYTES_MAX],
            key_bytes: key.len(),
            hash,
            floor_ns: self.floor_ns,
            total_ns: 0,
            waits: 0,
            gave_up: 0,
            hold: Hold::default(),
            wait: Wait::default(),
        });
        self.tallies[at].buffer[..key.len()].copy_from_slice(key);
        self.add_to_index(at);
        self.recent = (cell, at);
        at
    }

    #[inline(always)]
    fn add_to_index(&mut self, at: usize) {
        let hash_of = |&at: &usize| self.tallies[at].hash;
        self.index.insert_unique(hash_of(&at), at, hash_of);
    }

    /// Make room. A key with more than 1/128 of all waiting always keeps or regains a tally.
    ///
    /// A new tally starts from the median, so early keys can't keep their places without waits.
    #[cold]
    fn drop_lesser_half(&mut self) {
        let mut ranks: [u64; TALLIES_MAX] = std::array::from_fn(|at| self.tallies[at].rank());
        self.floor_ns = *ranks.select_nth_unstable(TALLIES_MAX / 2).1;
        self.tallies.retain(|tally| tally.rank() > self.floor_ns);
        self.index.clear();
        (0..self.tallies.len()).for_each(|at| self.add_to_index(at));
    }

    fn begin_minute(&mut self, last_minute: Vec<ContendedKey>) {
        self.tallies.clear();
        self.index.clear();
        self.floor_ns = 0;
        self.last_minute = last_minute;
    }

    /// Return the tallies with the most waiting, most first.
    fn this_minute(&self, slow_hold_ns: u64) -> Vec<&Tally> {
        let is_notable = |tally: &&Tally| tally.gave_up > 0 || tally.total_ns > slow_hold_ns;
        let mut ranked = Vec::from_iter(self.tallies.iter().filter(is_notable));
        ranked.sort_by_key(|&tally| (Reverse(tally.total_ns), tally.key()));
        ranked.truncate(REPORTED_MAX);
        ranked
    }
}

impl Table {
    /// Report the five keys with the most waiting since the last call, or in this term.
    ///
    /// A key is left out if it is long-held, or if nobody gave up and all its waiting is no longer
    /// than a slow hold. The caller keeps the time, and no reply or image depends on the call.
    ///
    /// This also reports stuck tickets again.
    pub fn end_minute(&mut self, now: u64) {
        let ranked = self.contention.this_minute(self.slow_hold_ns);
        for tally in &ranked {
            let event = Event::Contended(tally.contended(), tally.hold, tally.wait);
            self.counts.events.push(event);
        }
        let last_minute = Vec::from_iter(ranked.into_iter().map(Tally::contended));
        self.contention.begin_minute(last_minute);
        self.report_stuck(now);
    }

    /// Return the five keys with the most waiting in one minute, most first.
    ///
    /// For each key, that is the last minute that has ended, or the present one if it has more.
    pub fn contended_keys(&self) -> Vec<ContendedKey> {
        let this_minute = self.contention.this_minute(self.slow_hold_ns);
        let mut both = Vec::from_iter(this_minute.into_iter().map(Tally::contended));
        both.extend_from_slice(&self.contention.last_minute);
        both.sort_by(|a, b| (b.total_wait_ns, &a.key).cmp(&(a.total_wait_ns, &b.key)));
        let mut ranked: Vec<ContendedKey> = Vec::new();
        for contended in both {
            if ranked.iter().all(|earlier| earlier.key != contended.key) {
                ranked.push(contended);
            }
        }
        ranked.truncate(REPORTED_MAX);
        ranked
    }

    /// Forget all waits so far, because they were replayed. A new term does this too.
    pub fn forget_contention(&mut self) {
        self.contention.begin_minute(Vec::new());
    }

    /// Note a ticket that has kept a waiter from the key in `cell`.
    #[inline(always)]
    pub(crate) fn tally_hold(&mut self, cell: u32, hold: Hold) {
        let key = self.keys.bytes(cell);
        let at = match self.contention.find(cell, key) {
            Ok(at) => at,
            Err(_) if self.long_held_keys().contains(key) => return,
            Err(hash) => self.contention.add(cell, key, hash),
        };
        let tally = &mut self.contention.tallies[at];
        if hold.held_ns >= tally.hold.held_ns {
            tally.hold = hold;
        }
    }

    /// Count a wait that has ended, if the key in `cell` has a tally.
    #[inline(always)]
    pub(crate) fn tally_wait(&mut self, cell: u32, wait: Wait, gave_up: bool) {
        if let Ok(at) = self.contention.find(cell, self.keys.bytes(cell)) {
            let tally = &mut self.contention.tallies[at];
            tally.waits += 1;
            tally.gave_up += u64::from(gave_up);
            tally.total_ns = tally.total_ns.saturating_add(wait.waited_ns);
            if wait.waited_ns >= tally.wait.waited_ns {
                tally.wait = wait;
            }
        }
    }
}

#[test]
fn the_tallies_never_outgrow_their_reserved_memory() {
    let mut contention = Contention::new();
    let capacities = |it: &Contention| (it.tallies.capacity(), it.index.allocation_size());
    let reserved = capacities(&contention);
    for number in 0..10 * TALLIES_MAX as u64 {
        let key = format!("{number:0KEY_BYTES_MAX$}").into_bytes();
        let hash = contention.find(0, &key).unwrap_err();
        let at = contention.add(0, &key, hash);
        contention.tallies[at].total_ns = number;
        assert_eq!(capacities(&contention), reserved);
        if number == 5 * TALLIES_MAX as u64 {
            contention.begin_minute(Vec::new());
        }
    }
}
