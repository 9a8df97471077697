//! What a leader knows about each peer, and how much it may send to the peer.

use std::collections::VecDeque;

use super::giving_way::Delivery;
use super::messages::{size_of_all, Entry, Snapshot};
use super::timing::{Timing, Windows};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    /// It is unknown how far the logs match, so only one `Append` is in flight.
    Probe,
    /// The logs match up to `matched`, so appends don't wait for replies.
    Replicate,
    /// The peer needs entries that the leader has dropped.
    Snapshot,
}

pub struct Progress {
    pub node_id: u64,
    pub state: State,
    /// Python's `match`: all entries up to this index are on the peer's disk.
    pub matched: u64,
    pub match_round: u64,
    pub is_reverted: bool,
    pub next: u64,
    /// The slot that a learner will occupy.
    pub slot: Option<u8>,
    pub round: u64,
    pub heard_ns: u64,
    pub answered: bool,
    /// Until when the peer's heartbeat replies, with their extras, confirm the leader.
    pub confirms_until_ns: u64,
    pub snapshot: Option<Snapshot>,
    pub snapshot_ns: u64,
    pub delivery: Delivery,
    pub has_given_way: bool,
    pub paused: bool,
    paused_round: u64,
    inflight: VecDeque<(u64, usize)>,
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
            confirms_until_ns: 0,
            snapshot: None,
            snapshot_ns: 0,
            delivery: Delivery::default(),
            has_given_way: false,
            paused: false,
            paused_round: 0,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
        }
    }

    /// Return whether entries may be sent now.
    pub fn is_open(&self, windows: &Windows) -> bool {
        match self.state {
            State::Probe => !self.paused && !self.is_reverted,
            State::Replicate => {
                self.inflight.len() < windows.messages && self.inflight_bytes < windows.bytes
            }
            State::Snapshot => false,
        }
    }

    pub fn is_heard(&self, now_ns: u64, timing: &Timing) -> bool {
        self.answered && now_ns - self.heard_ns < timing.refusal_ns
    }

    pub fn heard_round(&mut self, number: u64) {
        if number > self.paused_round {
            self.paused = false;
        }
    }

    pub fn pause(&mut self, last_round: u64) {
        (self.paused, self.paused_round) = (true, last_round);
    }

    pub fn sent(&mut self, entries: &[Entry], last_round: u64) {
        if let Some(last) = entries.last() {
            self.delivery.sent = last.index;
        }
        if self.state == State::Probe {
            self.pause(last_round);
        } else if let Some(last) = entries.last() {
            let size = size_of_all(entries);
            self.inflight.push_back((last.index, size));
            self.inflight_bytes += size;
            self.next = last.index + 1;
        }
    }

    /// Record that the peer has all entries up to `index`, and return whether that is news.
    pub fn accepted(&mut self, index: u64, base_index: u64) -> bool {
        let is_news = index > self.matched;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched + 1);
        let count = self
            .inflight
            .iter()
            .take_while(|&&(last, _)| last <= index)
            .count();
        self.inflight_bytes -= self
            .inflight
            .drain(..count)
            .map(|(_, size)| size)
            .sum::<usize>();
        let wanted = self
            .snapshot
            .as_ref()
            .map_or(base_index, |snapshot| base_index.min(snapshot.index));
        if self.state == State::Probe || (self.state == State::Snapshot && self.matched >= wanted) {
            self.turn(State::Replicate, self.matched + 1);
        }
        is_news
    }

    /// Return whether a rejected `Append` proves that the peer has lost acknowledged entries. The round tells a
    /// fresh rejection from an old one that the acknowledgement has overtaken.
    pub fn has_forgotten(&self, index: u64, round: u64) -> bool {
        index <= self.matched && round > self.match_round
    }

    pub fn mark_reverted(&mut self) {
        (self.is_reverted, self.answered, self.matched) = (true, false, 0);
        self.turn(State::Probe, 1);
    }

    /// Handle a rejected `Append`. Return false if the rejection is stale.
    pub fn refused(&mut self, index: u64, next: u64) -> bool {
        match self.state {
            _ if index <= self.matched => return false,
            State::Probe if index == self.next - 1 => {
                self.turn(State::Probe, (self.matched + 1).max(index.min(next)))
            }
            State::Replicate => self.lost(),
            _ => return false,
        }
        true
    }

    pub fn lost(&mut self) {
        self.turn(State::Probe, self.matched + 1);
    }

    pub fn awaits_snapshot(&mut self, snapshot: Snapshot, now_ns: u64) {
        self.delivery.sent = snapshot.index;
        (self.snapshot, self.snapshot_ns) = (Some(snapshot), now_ns);
        self.turn(State::Snapshot, self.next);
    }

    fn turn(&mut self, state: State, next: u64) {
        (self.state, self.next, self.paused, self.inflight_bytes) = (state, next, false, 0);
        self.inflight.clear();
    }
}

/// Return a peer's progress from a leader's list.
pub fn find(peers: &[Progress], node_id: u64) -> Option<&Progress> {
    peers.iter().find(|peer| peer.node_id == node_id)
}
