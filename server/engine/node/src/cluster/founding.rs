//! Builds the first snapshot of a cluster that begins with a pause.

use ticketing_table::table::MS;

use super::replica::Replica;
use super::snapshot_file;
use crate::dispatcher::Limits;
use crate::raft::configuration::Configuration;
use crate::raft::core::FOUNDING_TERM;
use crate::raft::messages::Snapshot;

/// Return the snapshot, and its file, that take the place of a new cluster's first entry. No kind of entry can
/// pause grants, but every release reads a pause from a snapshot.
pub(super) fn paused_start(configuration: Configuration, table_version: u8, grace_ms: u64) -> (Snapshot, Vec<u8>) {
    let mut replica = Replica::default();
    (replica.index, replica.term) = (1, FOUNDING_TERM);
    replica.table.begin_term(FOUNDING_TERM, table_version, Limits::default().of_table(), 0, 0, 0);
    replica.table.grace_until = Some(grace_ms * MS);
    let file = snapshot_file::encode(&replica, &configuration);
    (Snapshot { index: replica.index, term: replica.term, stamp: replica.stamp, configuration }, file)
}

/// Return whether a pause comes from a founding, and not from a restore or recovery. An image has no
/// field for the reason, so only the former ends on a whole millisecond.
pub fn is_founding_pause(until_ns: u64) -> bool {
    until_ns % MS == 0
}
