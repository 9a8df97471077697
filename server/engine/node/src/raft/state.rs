//! The state shared by all roles: term, vote, log, configuration and pending effects.

use std::mem::take;

use super::configuration::{decode_founding, decode_member, Configuration, History};
use super::election_timer::ElectionTimer;
use super::giving_way::Setbacks;
use super::log::Log;
use super::messages::{Body, Entry, HardState, Message, Snapshot, ADD, FOUND, REMOVE};
use super::saves::{Save, Saves};
use super::timing::{Timing, Windows};
use crate::Entropy;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

impl Role {
    pub fn name(self) -> &'static str {
        ["follower", "pre-candidate", "candidate", "leader"][self as usize]
    }
}

/// Return the configuration that `entry` makes of `held`, or None if it isn't about members.
pub fn changed(held: &Configuration, entry: &Entry) -> Result<Option<Configuration>, String> {
    Ok(Some(match entry.kind {
        FOUND => decode_founding(entry.payload.bytes())?,
        REMOVE => held.without(decode_member(entry.payload.bytes())?),
        ADD => held.with_member(decode_member(entry.payload.bytes())?)?,
        _ => return Ok(None),
    }))
}

/// The state that a node reads from disk when it starts. The default is for a new node.
#[derive(Clone, Default)]
pub struct Restored {
    pub hard_state: HardState,
    pub snapshot: Option<Snapshot>,
    pub entries: Vec<Entry>,
}

/// The actions that the driver must perform after calling the Raft core.
#[derive(Default)]
pub struct Effects {
    pub save: Option<Save>,
    pub now: Vec<Message>,
    /// Messages to send only once all saves up to the number `after` are synced.
    pub after_sync: Vec<Message>,
    pub after: u64,
    pub committed: Vec<Entry>,
    pub elected: bool,
}

pub struct NodeState {
    pub node_id: u64,
    pub timing: Timing,
    pub windows: Windows,
    pub term: u64,
    pub vote: Option<u64>,
    pub leader: Option<u64>,
    /// When this node last heard from a leader.
    pub heard_ns: Option<u64>,
    /// Until this time, a leader may rely on this node to neither vote nor stand.
    pub(super) promised_until_ns: u64,
    pub log: Log,
    pub commit: u64,
    /// The index of the last entry returned in `Effects::committed`.
    pub applied: u64,
    pub snapshot: Option<Snapshot>,
    pub is_full: bool,
    pub is_leaving: bool,
    pub is_reverted: bool,
    pub leader_commit: Option<u64>,
    pub history: History,
    /// The latest time that any call has brought. No stored time is later, but a caller's time may be earlier.
    pub now_ns: u64,
    pub setbacks: Setbacks,
    pub saves: Saves,
    pub timer: ElectionTimer,
    saved_hard: HardState,
    hard_save: u64,
    unsaved_from: u64,
    installed: Option<Snapshot>,
    now: Vec<Message>,
    after: Vec<Message>,
}

impl NodeState {
    pub(super) fn new(
        node_id: u64,
        restored: Restored,
        entropy: Entropy,
        now_ns: u64,
        timing: Timing,
        windows: Windows,
    ) -> Result<Self, String> {
        let base = restored.snapshot.clone().unwrap_or_default();
        let mut node = NodeState {
            node_id,
            timing,
            windows,
            term: restored.hard_state.term,
            vote: restored.hard_state.vote,
            leader: None,
            heard_ns: None,
            promised_until_ns: now_ns + timing.refusal_ns,
            log: Log::new(&base),
            commit: base.index,
            applied: base.index,
            snapshot: restored.snapshot,
            is_full: false,
            is_leaving: false,
            is_reverted: false,
            leader_commit: None,
            history: History::new(base.index, base.configuration),
            now_ns,
            setbacks: Setbacks::new(timing),
            saves: Saves::new(0),
            timer: ElectionTimer::new(timing, entropy, now_ns),
            saved_hard: restored.hard_state,
            hard_save: 0,
            unsaved_from: 0,
            installed: None,
            now: Vec::new(),
            after: Vec::new(),
        };
        restored
            .entries
            .into_iter()
            .try_for_each(|entry| node.try_append(entry))?;
        node.saves.stable_index = node.log.last_index();
        node.unsaved_from = node
            .log
            .last_index()
            .checked_add(1)
            .ok_or("the log has used up all indexes")?;
        // A node with a log may have promised the longest extra just before it stopped.
        if node.log.last_index() > 0 {
            node.promised_until_ns += timing.extra_max_ns;
            node.timer.postpone(now_ns, timing.extra_max_ns);
        }
        Ok(node)
    }

    pub fn configuration(&self) -> &Configuration {
        self.history.now()
    }

    pub fn is_voter(&self) -> bool {
        self.history.voters().contains(&self.node_id)
    }

    pub fn is_alone(&self) -> bool {
        self.history.voters() == [self.node_id]
    }

    /// Return the voters other than this node, in ascending order.
    pub fn other_voters(&self) -> impl Iterator<Item = u64> + Clone + '_ {
        self.history
            .voters()
            .iter()
            .copied()
            .filter(|&voter| voter != self.node_id)
    }

    pub fn stable_index(&self) -> u64 {
        self.saves.stable_index
    }

    /// Whether this node's removal from the cluster is committed.
    pub fn is_removed(&self) -> bool {
        if self.is_voter() || self.configuration().members.is_empty() {
            return false;
        }
        self.history.was_member(self.node_id) && self.commit >= self.history.changed_at()
    }

    pub fn may_campaign(&self) -> bool {
        self.is_voter() && !(self.is_full || self.is_leaving || self.is_reverted)
    }

    pub fn is_saving_vote(&self) -> bool {
        self.saves.done < self.hard_save
    }

    pub(super) fn is_election_due(&mut self) -> bool {
        if !self.is_voter() {
            return false;
        }
        let is_fit = self.may_campaign() && !self.sync_hangs() && !self.is_saving_vote();
        let stays_out = self.setbacks.stays_out(self.heard_ns, self.now_ns)
            || self.now_ns < self.promised_until_ns;
        self.timer.expire(self.now_ns, is_fit && !stays_out)
    }

    pub fn sync_hangs(&self) -> bool {
        self.saves.waited_ns(self.now_ns) >= self.timing.sync_hangs_ns
    }

    // The log

    pub(super) fn append(&mut self, entry: Entry) {
        self.try_append(entry)
            .unwrap_or_else(|problem| panic!("{problem}"));
    }

    fn try_append(&mut self, entry: Entry) -> Result<(), String> {
        let (index, configuration) = (entry.index, changed(self.configuration(), &entry));
        self.log.append(entry)?;
        if let Some(configuration) = configuration? {
            self.history.push(index, configuration);
        }
        Ok(())
    }

    pub(super) fn replace_from(&mut self, index: u64) {
        assert!(
            index > self.commit,
            "entry {index} has a conflict, but is committed (commit index {})",
            self.commit
        );
        self.log.truncate(index);
        self.history.truncate(index);
        self.unsaved_from = self.unsaved_from.min(index);
    }

    pub(super) fn commit_to(&mut self, index: u64) {
        self.commit = self.commit.max(index);
    }

    pub(super) fn restore(&mut self, snapshot: Snapshot) {
        self.log = Log::new(&snapshot);
        self.history = History::new(snapshot.index, snapshot.configuration.clone());
        (self.commit, self.applied, self.unsaved_from) =
            (snapshot.index, snapshot.index, snapshot.index + 1);
        (self.snapshot, self.installed) = (Some(snapshot.clone()), Some(snapshot));
    }

    pub(super) fn compact(&mut self, index: u64, trailing: u64) -> Snapshot {
        let last = self.applied.min(self.stable_index());
        let term = self.log.term(index).filter(|_| index <= last);
        let term = term.unwrap_or_else(|| {
            panic!("no snapshot of entry {index}: {last} is the last one applied and on disk")
        });
        assert!(
            index >= self.snapshot_index(),
            "snapshot of entry {index} is older than {}",
            self.snapshot_index()
        );
        let configuration = self.history.at(index).clone();
        let snapshot = Snapshot {
            index,
            term,
            stamp: self.log.stamp(index),
            configuration,
        };
        // Entries must stay in the log until the driver has got them for writing.
        self.log
            .compact(index.saturating_sub(trailing).min(self.unsaved_from - 1));
        self.history.compact(self.log.base_index());
        self.snapshot.insert(snapshot).clone()
    }

    /// The last index in the latest snapshot, or 0 if there is none.
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.index)
    }

    // Effects

    pub(super) fn message(&self, to: u64, body: Body) -> Message {
        Message {
            sender: self.node_id,
            to,
            term: self.term,
            body,
        }
    }

    pub(super) fn send(&mut self, to: u64, body: Body) {
        self.send_message(self.message(to, body), false);
    }

    /// Send a message once all state changes so far are on disk.
    pub(super) fn send_after_sync(&mut self, to: u64, body: Body) {
        self.send_message(self.message(to, body), true);
    }

    pub(super) fn send_message(&mut self, message: Message, is_after_sync: bool) {
        if is_after_sync {
            &mut self.after
        } else {
            &mut self.now
        }
        .push(message);
    }

    pub fn has_output(&self) -> bool {
        !self.now.is_empty() || !self.after.is_empty() || self.commit > self.applied
    }

    fn take_save(&mut self) -> Option<Save> {
        let hard = HardState {
            term: self.term,
            vote: self.vote,
        };
        let changed_hard = (hard != self.saved_hard).then_some(hard);
        let entries = self.log.slice_from(self.unsaved_from).to_vec();
        if changed_hard.is_none() && entries.is_empty() && self.installed.is_none() {
            return None;
        }
        let save = self
            .saves
            .give(changed_hard, self.installed.take(), entries, self.now_ns);
        if changed_hard.is_some() {
            self.hard_save = save.number;
        }
        (self.saved_hard, self.unsaved_from) = (hard, self.log.last_index() + 1);
        Some(save)
    }

    pub(super) fn take_effects(&mut self, committed_to: u64) -> Effects {
        let mut effects = Effects {
            save: self.take_save(),
            now: take(&mut self.now),
            ..Effects::default()
        };
        if !self.after.is_empty() {
            effects.after = self.saves.given;
            let is_synced = self.saves.done == self.saves.given;
            if is_synced {
                &mut effects.now
            } else {
                &mut effects.after_sync
            }
            .append(&mut self.after);
        }
        if committed_to > self.applied {
            effects.committed = self.log.slice(self.applied + 1, committed_to).to_vec();
            self.applied = committed_to;
        }
        effects
    }
}
