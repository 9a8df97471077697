//! Builds the snapshot with which a node starts if it needs a pause or an older cluster's state.
//!
//! During a *pause*, the lock table grants nothing. That gives the tickets of an earlier cluster,
//! which this one may not know, the time to expire.

use std::io;

use ticketing_table::table::MS;

use super::replica::Replica;
use super::snapshot_file;
use crate::dispatcher::Limits;
use crate::raft::configuration::Configuration;
use crate::raft::core::FOUNDING_TERM;
use crate::raft::messages::{HardState, Snapshot};
use crate::raft::saves::Save;
use crate::raft::state::Restored;
use crate::raft::succession::Succession;
use crate::storage::replaced::write_replaced;
use crate::storage::store::Opened;

/// Return the snapshot, and its file, that take the place of a new cluster's first entry. No kind
/// of entry can pause grants, but every release reads a pause from a snapshot.
pub(super) fn paused_start(
    configuration: Configuration,
    table_version: u8,
    grace_ms: u64,
) -> (Snapshot, Vec<u8>) {
    let mut replica = Replica::default();
    replica.index = 1;
    replica.term = FOUNDING_TERM;
    replica.table.begin_term(
        FOUNDING_TERM,
        table_version,
        Limits::default().of_table(),
        0,
        0,
        0,
    );
    replica.table.pause_end = Some(grace_ms * MS);
    let file = snapshot_file::encode(&replica, &configuration);
    (
        Snapshot {
            index: replica.index,
            term: replica.term,
            stamp: replica.stamp,
            configuration,
        },
        file,
    )
}

/// Return whether a pause comes from a founding, and not from a restore or recovery. An image has
/// no field for the reason, so only the former ends on a whole millisecond.
pub fn is_founding_pause(until_ns: u64) -> bool {
    until_ns.is_multiple_of(MS)
}

/// Return how much longer a stopped node's grants are paused.
pub fn pause_left_ms(replica: &Replica) -> u64 {
    replica
        .table
        .pause_end
        .unwrap_or(0)
        .saturating_sub(replica.stamp)
        / MS
}

/// Return the pause after which all tickets that are missing from `replica` have expired.
pub fn safe_pause_ms(replica: &Replica) -> u64 {
    replica
        .table
        .limits
        .max_lease_ms()
        .max(pause_left_ms(replica))
}

/// Pause grants for this long after the next start, in place of any pause that is running.
pub fn set_pause(replica: &mut Replica, grace_ms: u64) {
    if grace_ms > 0 {
        let until_ns = replica.stamp + grace_ms * MS;
        // One more nanosecond keeps this pause from being taken for that of a founding.
        replica.table.pause_end = Some(until_ns + u64::from(is_founding_pause(until_ns)));
    } else if replica.table.pause_end.is_some() {
        // The table ends a pause that is due before it looks at the first request.
        replica.table.pause_end = Some(replica.stamp);
    }
}

/// Return the save, and its file, that pause a single server whose log was cut. The lost end may
/// have held a grant. Return None if the directory has no single server's log.
pub fn paused_after_cut(
    opened: &mut Opened,
    grace_ms: u64,
) -> Result<Option<(Save, Vec<u8>)>, String> {
    // A cap on memory may leave room for only one file beside the table.
    opened.snapshot_file = None;
    let Restored {
        snapshot, entries, ..
    } = &opened.restored;
    let last = entries.last().map(|entry| entry.index);
    let Some(last) = last.or(snapshot.as_ref().map(|snapshot| snapshot.index)) else {
        return Ok(None);
    };
    let (meta, mut replica) = snapshot_file::stored_state(opened.store.reader(), last)?;
    if meta.configuration.slots != 1 {
        return Ok(None);
    }
    if grace_ms > pause_left_ms(&replica) {
        set_pause(&mut replica, grace_ms);
    }
    let file = snapshot_file::encode_as(&meta, &replica);
    let save = Save {
        number: 1,
        hard_state: None,
        snapshot: Some(meta),
        entries: Vec::new(),
    };
    Ok(Some((save, file)))
}

/// Make all future tokens higher than `above`.
pub fn raise_tokens(replica: &mut Replica, above: u64) {
    replica.table.last_token = replica.table.last_token.max(above);
}

/// Make a stopped node the first of the cluster that `meta` names, which begins with the state in
/// `replica`. If the new cluster is the successor of the node's old one, `replaces` is the old
/// one's record.
pub fn write_start(
    opened: &mut Opened,
    meta: &Snapshot,
    replica: &Replica,
    replaces: Option<Succession>,
) -> io::Result<()> {
    if let Some(succession) = replaces {
        let id = |bytes: &[u8]| {
            bytes
                .try_into()
                .map_err(|_| io::Error::other("a cluster id has a wrong length"))
        };
        let old = id(&opened.store.identity.cluster_id)?;
        let new = id(&meta.configuration.cluster_id)?;
        write_replaced(
            &**opened.store.directory(),
            &succession.followed_by(old, new),
        )?;
    }
    // Start a new Raft term, because this node may already have voted in the previous term.
    let hard_state = HardState {
        term: opened.restored.hard_state.term.max(meta.term) + 1,
        vote: None,
    };
    let save = Save {
        number: 1,
        hard_state: Some(hard_state),
        snapshot: Some(meta.clone()),
        entries: Vec::new(),
    };
    opened
        .store
        .write(&[save], Some(&snapshot_file::encode_as(meta, replica)))
}
