//! A node's lock table, together with its log position. Only log entries may change it.

use ticketing_table::batch::Batch;
use ticketing_table::image;
use ticketing_table::table::{SHARING_VERSION, TABLE_VERSION, Table};

use super::entries::Noop;
use crate::dispatcher::Limits;
use crate::fields::Fields;
use crate::formats_gen::{CHECKSUM_BYTES, REPLICA_HEAD_BYTES};
use crate::raft::core::Raft;
use crate::raft::messages::{BATCH, Entry, NOOP};

/// Cluster time must stay below this value, so that deadlines can be serialised.
pub const STAMP_END: u64 = 1 << 63;
/// No server counts this far, so a counter that starts below it can't overflow.
const COUNT_END: u64 = 1 << 62;
/// Tokens start from the clock or from `--tokens-above`, which both stay far below this.
pub const TOKEN_END: u64 = 3 * COUNT_END;

/// The most that a key or a shared ticket adds to a snapshot.
pub const KEY_BYTES: usize = 200;
/// The most that a unit of `Replica::copy_cost` adds: a connection, or a waiter for one key.
pub const COST_BYTES: usize = 1_000;
/// The most that a waiter for several keys adds.
pub const WAITING_SET_BYTES: usize = 2_150;

pub type Checksum = [u8; CHECKSUM_BYTES];

/// Raft's state machine.
///
/// # Invariants
///
/// - Entries are applied one by one, in the order of the log. They may come from a damaged file, so
///   `apply` returns an error for any other order, in release builds too.
/// - The state depends only on those entries, and never on a node's clock or settings. Replicas of
///   one cluster at the same `index` have the same `checksum` and the same `dump`.
pub struct Replica {
    pub table: Table,
    /// The index of the last applied entry, or 0.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// The last applied entry's cluster time, which serves as the lock table's clock.
    pub stamp: u64,
    /// A running checksum of the replies to all entries so far.
    pub checksum: Checksum,
    /// A scratch buffer for parsing, kept to avoid allocations.
    batch: Batch,
}

impl Default for Replica {
    fn default() -> Self {
        let table = Table::new(0, Limits::default().of_table());
        Replica {
            table,
            index: 0,
            term: 0,
            stamp: 0,
            checksum: Checksum::default(),
            batch: Batch::default(),
        }
    }
}

impl Replica {
    /// Apply the next entry, whose payload must be in memory. The replies, refusals and events stay
    /// in the table until `forget_results` is called. An error leaves the replica unchanged.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), String> {
        let Entry {
            index, term, stamp, ..
        } = *entry;
        if self.index.checked_add(1) != Some(index) {
            return Err(format!("entry {index} doesn't follow {}", self.index));
        }
        if stamp >= STAMP_END {
            return Err(format!(
                "the time of entry {index} must be less than {STAMP_END} ns (got {stamp})"
            ));
        }
        match entry.kind {
            BATCH => self.apply_batch(entry)?,
            NOOP => self.begin_term(entry)?,
            // The other kinds change the configuration, which Raft keeps.
            _ => {}
        }
        self.index = index;
        self.term = term;
        self.stamp = stamp;
        Ok(())
    }

    fn apply_batch(&mut self, entry: &Entry) -> Result<(), String> {
        let Replica { table, batch, .. } = self;
        let is_known = |number| table.connections.contains_key(&number);
        batch.read(
            entry.payload.bytes(),
            table.version >= SHARING_VERSION,
            is_known,
        )?;
        table.apply(batch, entry.term, entry.stamp);
        let mut sum = blake2b_simd::Params::new()
            .hash_length(CHECKSUM_BYTES)
            .to_state();
        sum.update(&self.checksum)
            .update(&entry.index.to_be_bytes());
        table.effects(|part| _ = sum.update(part));
        self.checksum.copy_from_slice(sum.finalize().as_bytes());
        Ok(())
    }

    fn begin_term(&mut self, entry: &Entry) -> Result<(), String> {
        let Noop {
            table_version,
            failover_grace_ms,
            limits,
            token_floor,
        } = Noop::decode(entry.payload.bytes())?;
        if table_version > TABLE_VERSION {
            let index = entry.index;
            return Err(format!(
                "entry {index} needs table version {table_version}, this server has \
                 {TABLE_VERSION}"
            ));
        }
        if entry.term <= self.table.term {
            return Err(format!(
                "term {} after term {}",
                entry.term, self.table.term
            ));
        }
        self.table.begin_term(
            entry.term,
            table_version,
            limits.of_table(),
            failover_grace_ms,
            token_floor,
            entry.stamp,
        );
        Ok(())
    }

    /// Refuse a stored state that has valid checksums, but whose log is ahead of its hard state's
    /// term, or whose counters could overflow.
    pub fn check_start(&self, raft: &Raft) -> Result<(), String> {
        let term = raft.term;
        let last_term = raft.log.last_term();
        if last_term > term {
            return Err(format!(
                "the log reaches term {last_term}, but the node is in term {term}"
            ));
        }
        let counters = [
            ("term", term, COUNT_END),
            ("last index", raft.log.last_index(), COUNT_END),
            ("join number", self.table.next_join, COUNT_END),
            ("last token", self.table.last_token, TOKEN_END),
        ];
        match counters.into_iter().find(|(_, count, end)| count >= end) {
            Some((name, count, end)) => {
                Err(format!("the {name} must be less than {end} (got {count})"))
            }
            None => Ok(()),
        }
    }

    pub fn forget_results(&mut self) {
        self.table.forget_replies();
        self.table.refused.clear();
        self.table.counts.events.clear();
    }

    /// Apply the next entry, for whose results no client is waiting.
    pub fn replay(&mut self, entry: &Entry) -> Result<(), String> {
        self.apply(entry)?;
        self.forget_results();
        Ok(())
    }

    /// Return an estimate of how long `begin_dump` takes. `SnapshotPolicy::copy_cost` has the same
    /// unit.
    pub fn copy_cost(&self) -> usize {
        self.table.waiters.len() + self.table.connections.len()
    }

    /// Return a generous estimate of the size of `dump`.
    pub fn dump_bytes_max(&self) -> usize {
        KEY_BYTES * (self.table.keys.len() + self.table.sharing.tickets)
            + COST_BYTES * self.copy_cost()
            + (WAITING_SET_BYTES - COST_BYTES) * self.table.waiting_sets
    }

    fn head(&self) -> Vec<u8> {
        [
            [self.index, self.term, self.stamp]
                .map(u64::to_be_bytes)
                .as_flattened(),
            &self.checksum,
        ]
        .concat()
    }

    /// Serialise the whole state. Replicas in the same state produce identical bytes.
    pub fn dump(&self) -> Vec<u8> {
        let mut dumped = image::dump(&self.table);
        dumped.splice(..0, self.head());
        dumped
    }

    /// Begin to append what `dump` would return now. `image::continue_dump` does the rest.
    pub fn begin_dump(&mut self, dumped: &mut Vec<u8>) {
        dumped.extend(self.head());
        image::begin_dump(&mut self.table, dumped);
    }

    /// Read what `dump` has returned.
    pub fn load(dumped: &[u8]) -> Result<Self, String> {
        let mut fields = Fields(dumped);
        let mut head = || Some((fields.u64()?, fields.u64()?, fields.u64()?, fields.array()?));
        let too_short = || {
            format!(
                "an image must have at least {REPLICA_HEAD_BYTES} bytes (got {})",
                dumped.len()
            )
        };
        let (index, term, stamp, checksum) = head().ok_or_else(too_short)?;
        Ok(Replica {
            table: image::load(fields.0)?,
            index,
            term,
            stamp,
            checksum,
            batch: Batch::default(),
        })
    }
}

#[test]
fn the_token_floor_of_a_faulty_clock_is_ignored() {
    let noop = Noop {
        table_version: 1,
        failover_grace_ms: 0,
        limits: Limits::default(),
        token_floor: u64::MAX,
    };
    let mut replica = Replica::default();
    replica
        .apply(&Entry {
            index: 1,
            term: 1,
            kind: NOOP,
            stamp: 0,
            payload: noop.encode().into(),
        })
        .unwrap();
    assert_eq!(replica.table.last_token, 0);
}
