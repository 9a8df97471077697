//! The state shared by all roles: term, vote, log, configuration and pending effects.

use std::mem::take;

use super::configuration::{Configuration, History, decode_founding, decode_member};
use super::election_timer::ElectionTimer;
use super::log::Log;
use super::messages::{ADD, Body, Entry, FOUND, HardState, Message, REMOVE, Snapshot};
use super::saves::{Save, Saves};
use super::step_down::CampaignBackoff;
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
        match self {
            Role::Follower => "follower",
            Role::PreCandidate => "pre-candidate",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
        }
    }
}

/// Return the configuration after `entry`, or None if the entry isn't about membership.
pub fn changed(current: &Configuration, entry: &Entry) -> Result<Option<Configuration>, String> {
    Ok(Some(match entry.kind {
        FOUND => decode_founding(entry.payload.bytes())?,
        REMOVE => current.without(decode_member(entry.payload.bytes())?),
        ADD => current.with_member(decode_member(entry.payload.bytes())?)?,
        _ => return Ok(None),
    }))
}

/// The state that a node reads from disk when it starts. The default is for a new node.
#[derive(Clone, Default)]
pub struct Restored {
    pub hard_state: HardState,
    pub snapshot: Option<Snapshot>,
    /// The entries after the snapshot, or the whole log if there is no snapshot.
    pub entries: Vec<Entry>,
}

/// The actions that the driver must perform after calling the Raft core.
#[derive(Default)]
pub struct Effects {
    pub save: Option<Save>,
    /// Messages to send at once, without waiting for `save`.
    pub now: Vec<Message>,
    /// Messages to send only once all saves up to the number `after` are synced.
    pub after_sync: Vec<Message>,
    /// The number of the save that `after_sync` waits for.
    pub after: u64,
    /// Entries to apply in order, after any snapshot in `save`. A leader gets none while it lacks
    /// the leader lease. A former leader gets them like any follower, and must not answer clients.
    pub committed: Vec<Entry>,
    /// Whether the node has become the leader. If so, the driver must propose the term's `NOOP`.
    pub elected: bool,
}

/// The part of a node's state that outlasts a change of role.
///
/// # Invariants
///
/// - `log.base_index() <= applied <= commit <= log.last_index()`.
/// - While the node runs, `commit` never decreases, and no entry up to it is truncated.
/// - `stable_index() <= log.last_index()` whenever the effects have just been taken. `commit` may
///   exceed `stable_index()`, because other nodes can form the quorum.
/// - `term` never decreases, and a `vote` once cast stays until the term changes.
pub struct NodeState {
    pub node_id: u64,
    pub timing: Timing,
    pub windows: Windows,
    pub term: u64,
    /// The node that this one has voted for in `term`.
    pub vote: Option<u64>,
    /// The leader of `term`, while this node follows it or is that leader.
    pub leader: Option<u64>,
    /// When this node last heard from a leader.
    pub heard_ns: Option<u64>,
    /// Until this time, a leader lease may rely on this node to neither vote nor campaign. It
    /// covers a restart and timeout extensions. The usual refusal counts from `heard_ns`.
    pub(super) refuses_votes_until_ns: u64,
    pub log: Log,
    /// The commit index. It isn't stored: after a start, it begins at the snapshot's index.
    pub commit: u64,
    /// The last index that was handed out in `Effects::committed` or is covered by an installed
    /// snapshot. The driver may not have applied that entry yet.
    pub applied: u64,
    /// The latest snapshot, which a leader sends to peers that need compacted entries.
    pub snapshot: Option<Snapshot>,
    /// Whether the disk is too full for more entries. The node still votes, but takes no entries,
    /// and leads only if it is the sole voter.
    pub is_full: bool,
    /// Whether this node shouldn't campaign, above all because it is shutting down.
    pub is_leaving: bool,
    /// Whether this node has lost synced data, or has run in two processes. It may have forgotten a
    /// vote, so it must never take part under its id again.
    pub is_reverted: bool,
    /// Whether `is_reverted` is set only because the leader lacks a committed entry. Another node
    /// has lost data then, and this node's log may be the only complete one.
    pub has_conflict: bool,
    /// The highest commit index that a leader has sent with an `Append` or a snapshot. It may lie
    /// beyond this node's log.
    pub leader_commit: Option<u64>,
    pub history: History,
    /// The latest time that any call has brought. No stored time is later, but a caller's time may
    /// be earlier.
    pub now_ns: u64,
    pub campaign_backoff: CampaignBackoff,
    pub saves: Saves,
    pub timer: ElectionTimer,
    /// The hard state that was last handed to the driver for writing.
    saved_hard_state: HardState,
    /// The number of the save that contains it, or 0 if it was read from disk.
    hard_state_save: u64,
    /// The first index that hasn't been handed to the driver for writing.
    unsaved_from: u64,
    /// A snapshot that has replaced the log, and goes into the next save.
    installed: Option<Snapshot>,
    /// The messages for the next `Effects::now`.
    now: Vec<Message>,
    /// The messages that must wait until all changes so far are synced.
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
        debug_assert!(
            timing.leader_lease_ns < timing.vote_refusal_ns
                && timing.vote_refusal_ns <= timing.election_min_ns,
            "leader lease < vote refusal <= election timeout"
        );
        let base = restored.snapshot.clone().unwrap_or_default();
        let mut node = NodeState {
            node_id,
            timing,
            windows,
            term: restored.hard_state.term,
            vote: restored.hard_state.vote,
            leader: None,
            heard_ns: None,
            refuses_votes_until_ns: now_ns + timing.vote_refusal_ns,
            log: Log::new(&base),
            commit: base.index,
            applied: base.index,
            snapshot: restored.snapshot,
            is_full: false,
            is_leaving: false,
            is_reverted: false,
            has_conflict: false,
            leader_commit: None,
            history: History::new(base.index, base.configuration),
            now_ns,
            campaign_backoff: CampaignBackoff::new(timing),
            saves: Saves::new(0),
            timer: ElectionTimer::new(timing, entropy, now_ns),
            saved_hard_state: restored.hard_state,
            hard_state_save: 0,
            unsaved_from: 0,
            installed: None,
            now: Vec::new(),
            after: Vec::new(),
        };
        for entry in restored.entries {
            node.try_append(entry)?;
        }
        node.saves.stable_index = node.log.last_index();
        node.unsaved_from = node
            .log
            .last_index()
            .checked_add(1)
            .ok_or("the log has used up all indexes")?;
        // A node with a log may have promised the longest timeout extension just before it stopped.
        if node.log.last_index() > 0 {
            node.refuses_votes_until_ns += timing.extra_max_ns;
            node.timer.postpone(now_ns, timing.extra_max_ns);
        }
        Ok(node)
    }

    /// The latest configuration in the log, even if it isn't committed yet.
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
    pub fn other_voters(&self) -> impl Iterator<Item = u64> + Clone {
        self.history
            .voters()
            .iter()
            .copied()
            .filter(|&voter| voter != self.node_id)
    }

    /// All entries up to this index are synced to this node's disk.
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

    /// Whether the last save of the term and vote is still on its way to the disk.
    pub fn is_saving_vote(&self) -> bool {
        self.saves.done < self.hard_state_save
    }

    /// Return whether to campaign now. If the timer has expired but this node must wait, set it
    /// again.
    pub(super) fn poll_election_timer(&mut self) -> bool {
        if !self.is_voter() {
            return false;
        }
        let is_fit = self.may_campaign() && !self.sync_hangs() && !self.is_saving_vote();
        let must_wait = self
            .campaign_backoff
            .is_backing_off(self.heard_ns, self.now_ns)
            || self.now_ns < self.refuses_votes_until_ns;
        self.timer.expire(self.now_ns, is_fit && !must_wait)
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
        let index = entry.index;
        let configuration = changed(self.configuration(), &entry);
        self.log.append(entry)?;
        if let Some(configuration) = configuration? {
            self.history.push(index, configuration);
        }
        Ok(())
    }

    /// Drop the entries from `index` on, which conflict with the leader's, and undo their
    /// membership changes.
    pub(super) fn truncate_from(&mut self, index: u64) {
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
        debug_assert!(
            index <= self.log.last_index(),
            "only entries in the log are committed"
        );
        self.commit = self.commit.max(index);
    }

    /// Replace the whole log with a snapshot.
    pub(super) fn restore(&mut self, snapshot: Snapshot) {
        debug_assert!(
            snapshot.index >= self.commit,
            "the commit index never decreases"
        );
        self.log = Log::new(&snapshot);
        self.history = History::new(snapshot.index, snapshot.configuration.clone());
        self.commit = snapshot.index;
        self.applied = snapshot.index;
        self.unsaved_from = snapshot.index + 1;
        self.snapshot = Some(snapshot.clone());
        self.installed = Some(snapshot);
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
            self.after.push(message);
        } else {
            self.now.push(message);
        }
    }

    pub fn has_output(&self) -> bool {
        !self.now.is_empty() || !self.after.is_empty() || self.commit > self.applied
    }

    fn take_save(&mut self) -> Option<Save> {
        let hard = HardState {
            term: self.term,
            vote: self.vote,
        };
        let changed_hard = (hard != self.saved_hard_state).then_some(hard);
        let entries = self.log.slice_from(self.unsaved_from).to_vec();
        if changed_hard.is_none() && entries.is_empty() && self.installed.is_none() {
            return None;
        }
        let save = self
            .saves
            .submit(changed_hard, self.installed.take(), entries, self.now_ns);
        if changed_hard.is_some() {
            self.hard_state_save = save.number;
        }
        self.saved_hard_state = hard;
        self.unsaved_from = self.log.last_index() + 1;
        Some(save)
    }

    /// Return the pending effects, with the committed entries up to `committed_to`.
    pub(super) fn take_effects(&mut self, committed_to: u64) -> Effects {
        let mut effects = Effects {
            save: self.take_save(),
            now: take(&mut self.now),
            ..Effects::default()
        };
        if !self.after.is_empty() {
            effects.after = self.saves.submitted;
            let is_synced = self.saves.done == self.saves.submitted;
            if is_synced {
                effects.now.append(&mut self.after);
            } else {
                effects.after_sync.append(&mut self.after);
            }
        }
        if committed_to > self.applied {
            effects.committed = self.log.slice(self.applied + 1, committed_to).to_vec();
            self.applied = committed_to;
        }
        self.check_invariants();
        effects
    }

    fn check_invariants(&self) {
        debug_assert!(
            self.log.base_index() <= self.applied,
            "only applied entries are compacted"
        );
        debug_assert!(
            self.applied <= self.commit && self.commit <= self.log.last_index(),
            "applied index <= commit index <= last index"
        );
        debug_assert!(
            self.stable_index() <= self.log.last_index(),
            "truncated entries don't count as synced"
        );
    }
}
