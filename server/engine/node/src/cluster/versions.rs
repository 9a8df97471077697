//! Decides which version of the lock table's rules a term uses. The version never falls, because every
//! later leader has the NOOP that raised it in its log or in its snapshot.

use std::cell::Cell;

use super::entries::Noop;
use super::membership::Membership;
use super::replica::Replica;
use crate::raft::configuration::founding_version;
use crate::raft::core::Raft;
use crate::raft::messages::{Entry, FOUND, NOOP};
use crate::SECOND;

/// How long the leader must see every member upgraded before it makes way for a new term.
const SETTLE_NS: u64 = SECOND;
/// The pause after a transfer that has failed.
const AGAIN_NS: u64 = 10 * SECOND;

#[derive(Default)]
pub struct Versions {
    /// The log's last term when it was last looked at, and the version that it had then.
    known: Cell<Option<(u64, u8)>>,
    transfer_at_ns: Option<u64>,
}

fn version_in(entry: &Entry) -> Option<u8> {
    match entry.kind {
        // An invalid entry stops the node when it is applied.
        NOOP => Noop::decode(entry.payload.bytes())
            .ok()
            .map(|noop| noop.table_version),
        FOUND => Some(founding_version(entry.payload.bytes())),
        _ => None,
    }
}

impl Versions {
    /// Return the highest version in the snapshot and the log, whether committed or not.
    pub fn of_log(&self, raft: &Raft, replica: &Replica) -> u8 {
        // Only the first entry of a term has a version, so two logs that end in one term agree.
        let term = raft.log.last_term();
        if let Some((_, version)) = self.known.get().filter(|known| known.0 == term) {
            return version;
        }
        let versions = raft
            .log
            .slice_from(replica.index + 1)
            .iter()
            .filter_map(version_in);
        let version = versions.fold(replica.table.version, u8::max);
        self.known.set(Some((term, version)));
        version
    }

    /// Return the version for the term that this node has just won.
    pub fn for_new_term(&mut self, raft: &Raft, members: &Membership, replica: &Replica) -> u8 {
        self.transfer_at_ns = None;
        self.of_log(raft, replica).max(members.table_version(raft))
    }

    /// Transfer leadership if a new term would have a higher version than the current one.
    pub fn raise_if_possible(
        &mut self,
        raft: &mut Raft,
        members: &Membership,
        term_version: u8,
        now: u64,
    ) {
        self.transfer_at_ns = match self.transfer_at_ns {
            _ if members.table_version(raft) <= term_version => None,
            None => Some(now + SETTLE_NS),
            Some(at_ns) if now >= at_ns && raft.transfer(now, None).is_some() => {
                Some(now + AGAIN_NS)
            }
            unchanged => unchanged,
        };
    }
}
