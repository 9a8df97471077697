//! Decides whether the cluster can rely on a node, so that another one may be stopped.

use crate::SECOND;
use crate::raft::core::Raft;

/// A node that has caught up stays ready until it lacks this many committed entries. A follower
/// under load always lacks a few, and its readiness must not flicker.
const BEHIND_ENTRIES_MAX: u64 = 1_000;
/// A leader stays ready for this long without a majority that has space for entries. A node is
/// briefly full while it replaces its log with a snapshot, and a leader that a majority doesn't
/// answer at all steps down sooner.
const NO_SPACE_NS: u64 = 3 * SECOND;

#[derive(Default)]
pub struct Readiness {
    /// The index at which this node caught up with the leader, or None while it is behind. The node
    /// is ready once that entry is on its disk. A leader sets it to 0.
    caught_up_at: Option<u64>,
    /// Whether the lock table has been up to date at any time since the start. It is never reset.
    pub(super) has_been_current: bool,
}

impl Readiness {
    /// Look at the node's progress. `applied` is the last entry in its lock table.
    pub(super) fn update(&mut self, raft: &Raft, applied: u64) {
        if !self.has_been_current && raft.log.term(applied) == Some(raft.term) {
            // The snapshot with which a follower has started may be of the current term too.
            self.has_been_current =
                raft.is_leader() || raft.leader_commit.is_some_and(|commit| applied >= commit);
        }
        self.caught_up_at = match (raft.leader_commit, self.caught_up_at) {
            _ if raft.is_leader() => Some(0),
            (None, known) => known,
            (Some(commit), Some(known)) => {
                (commit.saturating_sub(raft.stable_index()) <= BEHIND_ENTRIES_MAX).then_some(known)
            }
            (Some(commit), None) => {
                // A leader doesn't know the commit index until it has committed an entry of its own
                // term.
                let has_caught_up = applied >= commit && raft.log.term(applied) == Some(raft.term);
                (has_caught_up && raft.history.at(applied).slot_of(raft.node_id).is_some())
                    .then_some(applied)
            }
        };
    }

    /// Return why a follower isn't applying what its leader commits. `full_cause` is why its log
    /// can't grow.
    pub(super) fn why_behind<'a>(&self, raft: &Raft, full_cause: &'a str) -> Option<&'a str> {
        if raft.is_leader() {
            None
        } else if raft.is_full {
            // The leader sends no entries to such a node, so the node can't tell how many it lacks.
            Some(full_cause)
        } else {
            (raft.is_voter() && self.caught_up_at.is_none()).then_some("it is still catching up")
        }
    }

    /// Return why the node doesn't yet count towards a majority.
    pub fn why_not(&self, raft: &Raft) -> Option<String> {
        if !raft.is_voter() {
            return Some(format!(
                "this node is joining the cluster, and has no vote until it has caught up and the \
                 node that it replaces has been silent for {} s",
                raft.timing.replace_ns as f64 / 1e9
            ));
        }
        if raft.is_leader() && voters_with_space(raft) < raft.configuration().majority() {
            return Some(
                "too few nodes have disk space for the log, so nothing can be granted".into(),
            );
        }
        let is_behind = self
            .caught_up_at
            .is_none_or(|index| raft.stable_index() < index);
        is_behind.then(|| "this node is catching up with the leader".into())
    }
}

/// Count the voters that take this leader's entries, including the leader.
fn voters_with_space(raft: &Raft) -> usize {
    let others = raft.peers().iter().filter(|peer| {
        raft.now_ns - peer.had_space_ns < NO_SPACE_NS
            && raft.other_voters().any(|voter| voter == peer.node_id)
    });
    1 + others.count()
}
