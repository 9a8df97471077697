//! What a leader knows about each peer, and how much it may send to the peer.

use std::collections::VecDeque;

use super::messages::{Entry, Snapshot, size_of_all};
use super::step_down::Delivery;
use super::timing::{Timing, Windows};

/// How the leader sends entries to a peer. A lost connection leads from any state to `Probe`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    /// It is unknown how far the logs match. The leader sends one `Append`, and the next only after
    /// a reply to it or to a later heartbeat. An acknowledgement leads to `Replicate`.
    Probe,
    /// The logs match, so appends are pipelined within `Windows`. A rejection leads to `Probe`.
    Replicate,
    /// The peer needs compacted entries, and was sent a snapshot. It gets no entries until its
    /// acknowledgement leads to `Replicate`.
    Snapshot,
}

/// An `Append` that the peer hasn't acknowledged yet.
struct Inflight {
    last_index: u64,
    bytes: usize,
}

/// The leader's view of one voter or learner, for one term.
///
/// # Invariants
///
/// - `matched < next <= last_index + 1`, where `last_index` is that of the leader's log.
/// - `matched` never decreases, except that it becomes 0 for good if the peer is reverted.
/// - `inflight` is empty outside `Replicate`, and `inflight_bytes` is its total size.
/// - In the state `Snapshot`, `snapshot` is set.
pub struct Progress {
    /// The peer's id. It belongs to a data directory, so a peer with a new disk has a new id.
    pub node_id: u64,
    /// Decides whether the peer gets one probe, a stream of entries, or none.
    pub state: State,
    /// The match index: the peer has synced the leader's entries up to here. The commit index is
    /// computed from it.
    pub matched: u64,
    /// The latest round that had begun when `matched` last advanced. Any message of a later round
    /// was sent after the peer had synced those entries.
    pub match_round: u64,
    /// Whether the peer has lost entries that it had acknowledged. If so, its replies are ignored,
    /// and it gets `Reverted` in place of heartbeats.
    pub is_reverted: bool,
    /// The next index: the first entry of the next `Append`. In `Probe`, it is a guess that
    /// rejections lower. In `Replicate`, it advances as entries are sent.
    pub next: u64,
    /// The slot that the peer asked for, if it joined as a learner in this term. It stays set when
    /// the peer becomes a voter.
    pub slot: Option<u8>,
    /// The highest round that the peer has echoed, in a reply to a heartbeat or to entries.
    pub round: u64,
    /// When the peer last replied. Before its first reply, this is when the record was created.
    pub heard_ns: u64,
    /// Whether the peer has replied in this term, and isn't reverted.
    pub answered: bool,
    /// Until when this peer supports the leader lease: the send time of a heartbeat that it
    /// answered, plus the lease's length and the reply's timeout extension. It starts at 0 and
    /// never decreases.
    pub leader_lease_until_ns: u64,
    /// The last snapshot that the peer was sent.
    pub snapshot: Option<Snapshot>,
    /// When `snapshot` was sent, or when the peer last said that bytes were arriving.
    pub snapshot_ns: u64,
    /// When a heartbeat reply last showed space for entries, or else when this record was made.
    pub had_space_ns: u64,
    /// Whether entries reach the peer at all, synced or not.
    pub delivery: Delivery,
    /// See `HeartbeatReply::has_given_way`. Such a peer is the last choice as a successor.
    pub has_given_way: bool,
    /// Whether the next probe must wait for a reply. It matters only in `Probe`.
    pub paused: bool,
    /// The latest round when the pause began. A reply to a later heartbeat ends the pause, because
    /// the probe may have been lost.
    paused_round: u64,
    /// The unacknowledged appends, oldest first. Probes and empty appends don't count.
    inflight: VecDeque<Inflight>,
    /// The size of the entries in `inflight`, which `Windows::bytes` limits.
    inflight_bytes: usize,
}

impl Progress {
    pub fn new(node_id: u64, next: u64, now_ns: u64, slot: Option<u8>) -> Self {
        Progress {
            node_id,
            state: State::Probe,
            matched: 0,
            match_round: 0,
            is_reverted: false,
            next,
            slot,
            round: 0,
            heard_ns: now_ns,
            answered: false,
            leader_lease_until_ns: 0,
            snapshot: None,
            snapshot_ns: 0,
            had_space_ns: now_ns,
            delivery: Delivery::default(),
            has_given_way: false,
            paused: false,
            paused_round: 0,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
        }
    }

    /// Return whether entries may be sent now.
    pub fn can_send(&self, windows: &Windows) -> bool {
        match self.state {
            State::Probe => !self.paused && !self.is_reverted,
            State::Replicate => {
                self.inflight.len() < windows.messages && self.inflight_bytes < windows.bytes
            }
            State::Snapshot => false,
        }
    }

    pub fn is_recently_active(&self, now_ns: u64, timing: &Timing) -> bool {
        self.answered && now_ns - self.heard_ns < timing.vote_refusal_ns
    }

    /// Allow another probe if the peer has answered a heartbeat that is newer than the last probe.
    pub fn heard_round(&mut self, number: u64) {
        if number > self.paused_round {
            self.paused = false;
        }
    }

    pub fn pause(&mut self, last_round: u64) {
        self.paused = true;
        self.paused_round = last_round;
    }

    /// Record that an `Append` is being sent during the round `last_round`.
    pub fn sent(&mut self, entries: &[Entry], last_round: u64) {
        if let Some(last) = entries.last() {
            self.delivery.sent = last.index;
        }
        if self.state == State::Probe {
            self.pause(last_round);
        } else if let Some(last) = entries.last() {
            let size = size_of_all(entries);
            self.inflight.push_back(Inflight {
                last_index: last.index,
                bytes: size,
            });
            self.inflight_bytes += size;
            self.next = last.index + 1;
        }
    }

    /// Record that the peer has synced all entries up to `index`, and return whether the match
    /// index advanced. `base_index` is that of the leader's log.
    pub fn accepted(&mut self, index: u64, base_index: u64) -> bool {
        let has_advanced = index > self.matched;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched + 1);
        let count = self
            .inflight
            .iter()
            .take_while(|append| append.last_index <= index)
            .count();
        self.inflight_bytes -= self
            .inflight
            .drain(..count)
            .map(|append| append.bytes)
            .sum::<usize>();
        // A peer is done with its snapshot once it has that, or all entries that the log has
        // dropped.
        let wanted = self
            .snapshot
            .as_ref()
            .map_or(base_index, |snapshot| base_index.min(snapshot.index));
        if self.state == State::Probe || (self.state == State::Snapshot && self.matched >= wanted) {
            self.reset_to(State::Replicate, self.matched + 1);
        }
        has_advanced
    }

    /// Return whether a rejected `Append` proves that the peer has lost acknowledged entries. The
    /// round tells a fresh rejection from an old one that the acknowledgement has overtaken.
    pub fn has_lost_entries(&self, index: u64, round: u64) -> bool {
        index <= self.matched && round > self.match_round
    }

    pub fn mark_reverted(&mut self) {
        self.is_reverted = true;
        self.answered = false;
        self.matched = 0;
        self.reset_to(State::Probe, 1);
    }

    /// Handle the rejection of an `Append` whose `prev_index` was `index`. `next` is the next index
    /// that the peer's hint suggests. Return false if the rejection is stale.
    pub fn refused(&mut self, index: u64, next: u64) -> bool {
        match self.state {
            _ if index <= self.matched => return false,
            State::Probe if index == self.next - 1 => {
                self.reset_to(State::Probe, (self.matched + 1).max(index.min(next)))
            }
            State::Replicate => self.become_probe(),
            _ => return false,
        }
        true
    }

    /// Go back to the match index, because whatever was in flight may have been lost.
    pub fn become_probe(&mut self) {
        self.reset_to(State::Probe, self.matched + 1);
    }

    pub fn become_snapshot(&mut self, snapshot: Snapshot, now_ns: u64) {
        self.delivery.sent = snapshot.index;
        self.snapshot = Some(snapshot);
        self.snapshot_ns = now_ns;
        self.reset_to(State::Snapshot, self.next);
    }

    fn reset_to(&mut self, state: State, next: u64) {
        self.state = state;
        self.next = next;
        self.paused = false;
        self.inflight_bytes = 0;
        self.inflight.clear();
    }

    /// Check the invariants in a debug build. `last_index` is that of the leader's log.
    pub(super) fn check_invariants(&self, last_index: u64) {
        debug_assert!(
            self.matched < self.next && self.next - 1 <= last_index,
            "match index < next index <= the leader's last index + 1"
        );
        debug_assert!(
            self.state == State::Replicate || self.inflight.is_empty(),
            "appends are counted as in flight only while replicating"
        );
        debug_assert!(
            self.inflight.is_empty() == (self.inflight_bytes == 0),
            "bytes are in flight exactly while appends are"
        );
        debug_assert!(
            self.state != State::Snapshot || self.snapshot.is_some(),
            "a peer waits only for a snapshot that was sent"
        );
        debug_assert!(
            !self.is_reverted || self.matched == 0,
            "a reverted peer counts towards no commit"
        );
    }
}

/// Return a peer's progress from a leader's list.
pub fn find(peers: &[Progress], node_id: u64) -> Option<&Progress> {
    peers.iter().find(|peer| peer.node_id == node_id)
}
