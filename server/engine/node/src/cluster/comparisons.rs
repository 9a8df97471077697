//! Compares this node's replica with those of its peers, by their checksums at the same entry.
//!
//! Raft takes two entries with the same index and term to be equal. That can be wrong after a node
//! has lost synced data, and a bug in a lock table can also make replicas differ. Of two nodes, the
//! one that is behind compares, so neither keeps older checksums.

use std::collections::BTreeMap;

use super::replica::{Checksum, Replica};

#[derive(Default)]
pub struct Comparisons {
    /// The number of comparisons with equal checksums, by the peer's slot.
    pub same: BTreeMap<u8, u64>,
    pub different: BTreeMap<u8, u64>,
    /// Each slot's oldest report of an entry that this node has yet to apply. If newer reports
    /// replaced it, a node that is always behind would never compare.
    awaited: BTreeMap<u8, (u64, Checksum)>,
}

impl Comparisons {
    /// Handle a peer's last applied entry and its checksum.
    pub(super) fn reported(&mut self, slot: u8, index: u64, checksum: Checksum, replica: &Replica) {
        self.awaited.entry(slot).or_insert((index, checksum));
        self.check(replica);
    }

    /// Count a difference, because a peer has committed entries that its leader lacks. Checksums
    /// would show it only if the leader's log ever grew as long as the peer's.
    pub(super) fn found_ahead(&mut self, slot: u8) {
        *self.different.entry(slot).or_default() += 1;
    }

    /// Drop a disconnected peer's report, so that the slot's next node isn't blamed for it.
    pub(super) fn forget(&mut self, slot: u8) {
        self.awaited.remove(&slot);
    }

    /// Compare the reports of the replica's last entry, and forget those of earlier ones.
    pub(super) fn check(&mut self, replica: &Replica) {
        self.awaited.retain(|&slot, &mut (index, checksum)| {
            if index == replica.index {
                let counts = if checksum == replica.checksum {
                    &mut self.same
                } else {
                    &mut self.different
                };
                *counts.entry(slot).or_default() += 1;
            }
            index > replica.index
        });
    }
}
