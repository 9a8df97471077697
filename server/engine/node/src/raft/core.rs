//! The driver's interface to Raft. It compares terms, answers vote requests and switches roles.
//!
//! Each role handles messages in `step` and timers in `tick`, and returns the next role, if any.
//!
//! | role            | next role     | when                                                    |
//! | --------------- | ------------- | ------------------------------------------------------- |
//! | follower        | pre-candidate | it hasn't heard from a leader in time                   |
//! | follower        | candidate     | it gets `TimeoutNow`, or is the sole voter              |
//! | pre-candidate   | candidate     | a quorum would vote for it                              |
//! | pre-candidate   | leader        | late votes complete the quorum of its last election     |
//! | pre-candidate   | follower      | it votes for another node                               |
//! | candidate       | leader        | a quorum has voted for it                               |
//! | (pre-)candidate | pre-candidate | there was no quorum in time                             |
//! | (pre-)candidate | follower      | it hears from a leader of its term                      |
//! | leader          | follower      | a quorum is silent, late or cut off, or its disk lags   |
//! | leader          | follower      | a transfer times out after `TimeoutNow`                 |
//! | any             | follower      | a newer term begins, its disk is full or it is reverted |
//!
//! A sole voter keeps leading with a full disk, because no other node could take over.

use std::mem::{replace, take};
use std::ops::Deref;

use ticketing_table::table::MS;

use super::candidate::Candidate;
use super::configuration::{Configuration, encode_founding};
use super::follower::Follower;
use super::leader::{Leader, Transfer};
use super::messages::{BATCH, FOUND, NOOP};
use super::messages::{
    Body, Entry, Heartbeat, HeartbeatReply, Message, Snapshot, VoteReply, VoteRequest,
};
use super::progress::{Progress, find};
use super::state::{Effects, NodeState, Restored, Role};
use super::timing::{Timing, Windows};
use crate::Entropy;

/// The term of a cluster's first entry. It never has a leader.
pub const FOUNDING_TERM: u64 = 1;

/// Return the entry that bootstraps (*founds*) a cluster. Every member begins its log with it.
/// `version` is that of the replicated state machine.
pub fn founding_entry(configuration: &Configuration, version: u8) -> Entry {
    let payload = encode_founding(configuration, version).into();
    Entry {
        index: 1,
        term: FOUNDING_TERM,
        kind: FOUND,
        stamp: 0,
        payload,
    }
}

enum State {
    Follower(Follower),
    Candidate(Candidate),
    Leader(Leader),
}

/// The Raft state machine. It dereferences to its `NodeState`, which only its own methods can
/// change.
pub struct Raft {
    node: NodeState,
    state: State,
    /// The peers from this node's last term as the leader, if that has ended.
    former_peers: Vec<Progress>,
    /// Whether this node has won an election since the last `take`.
    was_elected: bool,
}

impl Deref for Raft {
    type Target = NodeState;

    fn deref(&self) -> &NodeState {
        &self.node
    }
}

impl Raft {
    /// Start as a follower. An error says why the restored entries are no valid log.
    pub fn new(
        node_id: u64,
        restored: Restored,
        entropy: Entropy,
        now_ns: u64,
        timing: Timing,
        windows: Windows,
    ) -> Result<Self, String> {
        let node = NodeState::new(node_id, restored, entropy, now_ns, timing, windows)?;
        let state = State::Follower(Follower::default());
        Ok(Raft {
            node,
            state,
            former_peers: Vec::new(),
            was_elected: false,
        })
    }

    pub fn role(&self) -> Role {
        match &self.state {
            State::Follower(_) => Role::Follower,
            State::Candidate(candidate) if candidate.is_pre => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    pub fn is_leader(&self) -> bool {
        self.as_leader().is_some()
    }

    fn as_leader(&self) -> Option<&Leader> {
        match &self.state {
            State::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    /// Call a method of the leader role, or return None if this node has another role.
    fn as_leader_do<T>(
        &mut self,
        call: impl FnOnce(&mut Leader, &mut NodeState) -> T,
    ) -> Option<T> {
        match &mut self.state {
            State::Leader(leader) => Some(call(leader, &mut self.node)),
            _ => None,
        }
    }

    /// The progress of the other nodes in this node's most recent term as the leader.
    pub fn peers(&self) -> &[Progress] {
        self.as_leader()
            .map_or(&self.former_peers, |leader| &leader.peers)
    }

    // Input

    /// Handle a message from an authenticated peer of the same cluster.
    pub fn step(&mut self, message: &Message, now_ns: u64) {
        self.observe_time(now_ns);
        if message.to != self.node_id || self.is_reverted {
            return;
        }
        self.node.has_conflict = self.conflicts_with_commit(message);
        if self.has_conflict || self.shows_reversion(message) {
            self.node.is_reverted = true;
            return self.follow(self.term, None);
        }
        match message.body {
            Body::VoteRequest(request) => return self.on_vote_request(message, request),
            Body::AppendReply(_) | Body::HeartbeatReply(_)
                if find(self.peers(), message.sender).is_none() =>
            {
                return;
            }
            _ => {}
        }
        if message.term > self.term {
            self.follow(
                message.term,
                message.is_from_leader().then_some(message.sender),
            );
        } else if message.term < self.term && !matches!(message.body, Body::VoteReply(_)) {
            // The term in this otherwise empty reply makes a stale leader step down. Otherwise,
            // this node could neither follow it nor win an election against it.
            if message.is_from_leader() {
                self.node.send(
                    message.sender,
                    Body::HeartbeatReply(HeartbeatReply::default()),
                );
            }
            return;
        }
        match self.step_role(message) {
            Some(Role::Follower) => {
                // The sender has won the election in which this node was a candidate.
                self.enter(State::Follower(Follower::default()));
                self.step_role(message);
            }
            role => self.change(role, matches!(message.body, Body::TimeoutNow)),
        }
    }

    fn step_role(&mut self, message: &Message) -> Option<Role> {
        match &mut self.state {
            State::Follower(follower) => follower.step(&mut self.node, message),
            State::Candidate(candidate) => candidate.step(&self.node, message),
            State::Leader(leader) => {
                leader.step(&mut self.node, message);
                None
            }
        }
    }

    /// Return whether a message proves that this node has lost synced data. A heartbeat commits
    /// only entries that this node has acknowledged, and it had synced them and the leader's term
    /// before that.
    fn shows_reversion(&self, message: &Message) -> bool {
        match message.body {
            Body::Heartbeat(Heartbeat { commit, .. })
                if commit > 0 && message.term >= self.term =>
            {
                message.term > self.term || commit > self.log.last_index()
            }
            _ => matches!(message.body, Body::Reverted),
        }
    }

    /// Return whether the leader has another entry in the place of a committed one. Raft rules that
    /// out, unless one of the leader's voters has lost synced data.
    fn conflicts_with_commit(&self, message: &Message) -> bool {
        let Body::Append(append) = &message.body else {
            return false;
        };
        if message.term < self.term || append.prev_index > self.commit {
            return false;
        }
        let (index, term) = append
            .entries
            .iter()
            .take_while(|entry| entry.index <= self.commit)
            .last()
            .map_or((append.prev_index, append.prev_term), |entry| {
                (entry.index, entry.term)
            });
        match self.log.term(index) {
            Some(own_term) => term != own_term,
            // Terms never decrease, so no compacted entry has a higher one than the base.
            None => term > self.log.base_term(),
        }
    }

    /// Handle expired timers. The driver must call this no later than `wake_ns`.
    pub fn tick(&mut self, now_ns: u64) {
        self.observe_time(now_ns);
        let role = match &mut self.state {
            State::Follower(follower) => follower.tick(&mut self.node),
            State::Candidate(candidate) => candidate.tick(&mut self.node),
            State::Leader(leader) => leader.tick(&mut self.node),
        };
        self.change(role, false);
    }

    /// Record that all saves up to `number` would survive a power failure.
    pub fn synced(&mut self, number: u64, now_ns: u64) {
        self.observe_time(now_ns);
        self.node.timer.sync_ns = self.saves.waited_ns(self.now_ns);
        self.node.saves.synced(number);
        match &mut self.state {
            State::Follower(_) => {}
            State::Candidate(candidate) => {
                let role = candidate.synced(&mut self.node, number);
                self.change(role, false);
            }
            State::Leader(leader) => leader.advance_commit(&mut self.node),
        }
    }

    /// Record that the connection to a peer was lost, or that a snapshot didn't reach it.
    pub fn unreachable(&mut self, peer: u64) {
        match &mut self.state {
            State::Follower(follower) => follower.unreachable(&mut self.node, peer),
            State::Candidate(_) => {}
            State::Leader(leader) => leader.unreachable(peer),
        }
    }

    /// Record that part of a peer's `Append` or snapshot has arrived, and more is to come.
    pub fn receiving(&mut self, peer: u64) {
        if let State::Follower(follower) = &mut self.state {
            follower.is_receiving |= self.node.leader == Some(peer);
        }
    }

    /// Set the timeout extension from the round trip to this node's nearest quorum, which is 0 if
    /// it is unknown. The extension has whole milliseconds, like the field that tells the leader.
    pub fn measured(&mut self, round_trip_ns: u64) {
        let extra_ns = (round_trip_ns / MS * MS).min(self.timing.extra_max_ns);
        self.node.timer.extra_ns = if round_trip_ns > self.timing.slow_links_ns {
            extra_ns
        } else {
            0
        };
    }

    /// Record that a peer has connected. Messages sent while it was away were lost.
    pub fn reconnected(&mut self, peer: u64) {
        self.unreachable(peer);
        self.as_leader_do(|leader, node| leader.reconnected(node, peer));
    }

    pub fn disk_full(&mut self, is_full: bool, now_ns: u64) {
        self.observe_time(now_ns);
        self.node.is_full = is_full;
        if is_full && self.role() != Role::Follower && !self.is_alone() {
            self.follow(self.term, None);
        }
    }

    pub fn set_leaving(&mut self, is_leaving: bool) {
        self.node.is_leaving = is_leaving;
    }

    /// Whether this node has no log and has never voted. The founding term has no election, so a
    /// node that kept only that term in a power loss has promised nothing.
    pub fn is_empty(&self) -> bool {
        self.log.last_index() == 0 && self.term <= FOUNDING_TERM && self.vote.is_none()
    }

    /// Append a new cluster's first entry. Return false if this node already has state.
    pub fn found(&mut self, entry: Entry, now_ns: u64) -> bool {
        self.found_by(entry.term, now_ns, |node| node.append(entry))
    }

    /// Like `found`, but begin with a snapshot in place of the first entry.
    pub fn found_with(&mut self, snapshot: Snapshot, now_ns: u64) -> bool {
        self.found_by(snapshot.term, now_ns, |node| node.restore(snapshot))
    }

    fn found_by(&mut self, term: u64, now_ns: u64, begin_log: impl FnOnce(&mut NodeState)) -> bool {
        self.observe_time(now_ns);
        if !self.is_empty() {
            return false;
        }
        self.node.term = term;
        begin_log(&mut self.node);
        self.node.timer.restart(self.node.now_ns);
        true
    }

    /// Return what the driver must do for all calls since the last `take`. The leader lease is
    /// checked against `now_ns`, so that must be a fresh reading of the clock.
    pub fn take(&mut self, now_ns: u64) -> Effects {
        self.observe_time(now_ns);
        if let Some(leader) = self.as_leader() {
            leader.check_invariants(self);
        }
        // Applying an entry answers clients, which a leader that may have been replaced must not
        // do.
        let may_apply = !self.is_leader() || self.has_leader_lease();
        let committed_to = if may_apply { self.commit } else { self.applied };
        Effects {
            elected: take(&mut self.was_elected),
            ..self.node.take_effects(committed_to)
        }
    }

    /// Compact the log up to `index`, which must be applied and synced, and keep `trailing`
    /// entries.
    pub fn compact(&mut self, index: u64, trailing: u64) -> Snapshot {
        self.node.compact(index, trailing)
    }

    /// Evict old payloads up to the entry `applied` until `kept_bytes` are left. See `Log::evict`.
    pub fn evict(&mut self, applied: u64, kept_bytes: usize) {
        self.node.log.evict(
            applied.min(self.node.applied).min(self.node.stable_index()),
            kept_bytes,
        );
    }

    /// Advance the clock, and tell the election timer if the process has stalled.
    fn observe_time(&mut self, now_ns: u64) {
        if now_ns.saturating_sub(self.now_ns) >= self.timing.stall_ns {
            self.node.timer.stalled();
        }
        self.advance_clock(now_ns);
    }

    fn advance_clock(&mut self, now_ns: u64) {
        self.node.now_ns = self.now_ns.max(now_ns);
    }

    // Leader operations

    pub fn may_propose(&self) -> bool {
        self.as_leader()
            .is_some_and(|leader| leader.may_propose(self))
    }

    /// Whether this node has the leader lease, at the latest time that any call has brought.
    pub fn has_leader_lease(&self) -> bool {
        self.as_leader()
            .is_some_and(|leader| leader.has_leader_lease(self, self.now_ns))
    }

    pub fn transfer_target(&self) -> Option<Transfer> {
        self.as_leader()?.transfer_target
    }

    /// Return the peers that answer this leader's heartbeats, but don't receive its entries.
    pub fn cut_off(&self) -> Vec<u64> {
        self.as_leader()
            .map_or(Vec::new(), |leader| leader.cut_off(self))
    }

    /// Return the stamp that a new entry would get, or that of the last entry if this node doesn't
    /// lead.
    pub fn cluster_time(&self, now_ns: u64) -> u64 {
        self.as_leader().map_or(self.log.last_stamp(), |leader| {
            leader.cluster_time(self, now_ns)
        })
    }

    /// Append a command and return its index, or None if commands aren't being accepted.
    pub fn propose(&mut self, payload: Vec<u8>, now_ns: u64, kind: u8) -> Option<u64> {
        self.advance_clock(now_ns);
        assert!(
            kind == BATCH || kind == NOOP,
            "only the Raft core can propose entries of kind {kind}"
        );
        self.as_leader_do(|leader, node| leader.propose(node, kind, payload))?
    }

    /// Begin a leadership transfer, during which proposals are refused. Return the target, or None
    /// if this node doesn't lead, a transfer is in progress, or no suitable voter is active.
    pub fn transfer(&mut self, now_ns: u64, target: Option<u64>) -> Option<u64> {
        self.advance_clock(now_ns);
        self.as_leader_do(|leader, node| leader.transfer(node, target))?
    }

    /// Begin a transfer if an active voter has all entries, and hasn't given way itself.
    pub fn give_way(&mut self, now_ns: u64) {
        self.advance_clock(now_ns);
        self.as_leader_do(|leader, node| leader.give_way(node));
    }

    /// Add an empty node as a learner for `slot`, and return whether it was accepted. Only this
    /// leader knows of the learner: it gets entries, but isn't in the configuration.
    pub fn join(&mut self, learner: u64, slot: u8, now_ns: u64) -> bool {
        self.advance_clock(now_ns);
        self.as_leader_do(|leader, node| leader.join(node, learner, slot))
            .unwrap_or(false)
    }

    /// Forget a learner that has disconnected, unless it has become a voter.
    pub fn leave(&mut self, learner: u64) {
        self.as_leader_do(|leader, node| leader.leave(node, learner));
    }

    // Timers and leaders

    /// Return the deadline for the next call to `tick`, or None if no timer is running.
    pub fn wake_ns(&self) -> Option<u64> {
        match self.as_leader() {
            Some(leader) => leader.wake_ns(self),
            None if !self.is_voter() => None,
            None if self.is_alone() => {
                (self.role() != Role::Candidate && !self.is_full).then_some(self.now_ns)
            }
            None => Some(
                self.timer
                    .deadline_ns
                    .min(self.now_ns + self.timing.heartbeat_ns),
            ),
        }
    }

    /// Return the leader to name to clients: this node if it has the leader lease, or a leader that
    /// it has recently heard from.
    pub fn named_leader(&self, now_ns: u64) -> Option<u64> {
        match self.as_leader() {
            Some(leader) => leader
                .has_leader_lease(self, now_ns)
                .then_some(self.node_id),
            None => self.leader.filter(|_| self.hears_leader(now_ns)),
        }
    }

    fn hears_leader(&self, now_ns: u64) -> bool {
        let heard_ns = self.as_leader().map_or(self.heard_ns, |leader| {
            Some(leader.rounds.confirmed_sent_ns)
        });
        heard_ns
            .is_some_and(|heard_ns| now_ns.saturating_sub(heard_ns) < self.timing.vote_refusal_ns)
    }

    // Role transitions

    fn enter(&mut self, state: State) {
        let previous = replace(&mut self.state, state);
        if let State::Leader(leader) = previous {
            self.former_peers = leader.peers;
        }
    }

    fn change(&mut self, role: Option<Role>, is_transfer: bool) {
        let node = &mut self.node;
        let state = match role {
            None => return,
            Some(Role::Follower) => return self.follow(self.term, None),
            Some(Role::PreCandidate) => {
                let earlier = if let State::Candidate(earlier) = &self.state {
                    Some(earlier)
                } else {
                    None
                };
                State::Candidate(Candidate::begin_pre_vote(node, earlier))
            }
            Some(Role::Candidate) => State::Candidate(Candidate::begin_election(node, is_transfer)),
            Some(Role::Leader) => {
                node.leader = Some(node.node_id);
                node.timer.attempts = 0;
                self.was_elected = true;
                State::Leader(Leader::new(node))
            }
        };
        self.enter(state);
    }

    fn follow(&mut self, term: u64, leader: Option<u64>) {
        let node = &mut self.node;
        if term > node.term {
            node.term = term;
            node.vote = None;
        }
        node.leader = leader;
        node.timer.restart(node.now_ns);
        self.enter(State::Follower(Follower::default()));
    }

    // Handling vote requests

    /// Return whether a leader lease may rely on this node. If so, it refuses a vote request
    /// without adopting its term. That also holds after a start, because this node may have
    /// acknowledged a heartbeat just before it stopped.
    fn refuses_votes(&self) -> bool {
        self.now_ns < self.refuses_votes_until_ns
            || self.hears_leader(self.now_ns)
            || self
                .as_leader()
                .is_some_and(|leader| leader.has_extended_leader_lease(self, self.now_ns))
    }

    fn on_vote_request(&mut self, message: &Message, request: VoteRequest) {
        // Only an empty node is sure to be no member. Any other may just lack the entry that added
        // it, and the candidate may need its vote.
        if !self.is_voter() && self.log.last_index() == 0 {
            return;
        }
        let is_up_to_date = self
            .log
            .is_up_to_date(request.last_index, request.last_term);
        let reply = |granted| {
            Body::VoteReply(VoteReply {
                campaign: message.term,
                pre: request.pre,
                granted,
            })
        };
        if message.term < self.term || (!request.transfer && self.refuses_votes()) {
            self.node.send(message.sender, reply(false));
        } else if request.pre {
            // The next term must not begin while this node's vote in the current one still waits
            // for the disk.
            let granted = message.term > self.term && is_up_to_date && !self.is_saving_vote();
            if granted {
                if let State::Candidate(candidate) = &mut self.state {
                    candidate.withdraw_for(&mut self.node, message.sender);
                }
                self.node
                    .timer
                    .defer_campaign(self.node.now_ns, self.node.term);
            }
            self.node.send(message.sender, reply(granted));
        } else {
            if message.term > self.term {
                self.follow(message.term, None);
            }
            let granted = is_up_to_date
                && self.vote.is_none_or(|vote| vote == message.sender)
                && self.leader.is_none();
            if granted {
                self.node.vote = Some(message.sender);
                self.follow(self.term, None);
            }
            // A node that forgot its vote in a crash could vote twice in one term.
            self.node.send_after_sync(message.sender, reply(granted));
        }
    }
}
