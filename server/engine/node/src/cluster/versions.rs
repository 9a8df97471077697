//! Decides which version of the lock table's rules a term uses. The version never falls, because
//! every later leader has the NOOP that raised it in its log or in its snapshot.
//!
//! The version can rise only when a term begins, and only if the new leader sees that every member
//! supports it. After a rolling upgrade, the leader therefore transfers its leadership.

use std::cell::Cell;

use super::entries::Noop;
use super::membership::Membership;
use super::replica::Replica;
use crate::SECOND;
use crate::raft::configuration::founding_version;
use crate::raft::core::Raft;
use crate::raft::messages::{Entry, FOUND, NOOP};

/// How long the leader must see every member upgraded before it transfers its leadership. The next
/// leader needs this time to connect to the node that was upgraded last.
const SETTLE_NS: u64 = SECOND;
/// The pause after a transfer that has failed, because each attempt delays the clients.
const RETRY_NS: u64 = 10 * SECOND;

#[derive(Default)]
pub struct Versions {
    /// The log's last term when it was last looked at, and the version that it had then.
    known: Cell<Option<(u64, u8)>>,
    /// When to try the next transfer, or None if a new term wouldn't raise the version.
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
        match self.known.get() {
            Some((known_term, version)) if known_term == term => return version,
            _ => {}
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
        if members.table_version(raft) <= term_version {
            self.transfer_at_ns = None;
            return;
        }
        let Some(at_ns) = self.transfer_at_ns else {
            self.transfer_at_ns = Some(now + SETTLE_NS);
            return;
        };
        if now >= at_ns {
            let has_started = raft.transfer(now, None).is_some();
            if has_started {
                self.transfer_at_ns = Some(now + RETRY_NS);
            }
        }
    }
}
