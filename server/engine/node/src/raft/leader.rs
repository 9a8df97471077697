//! The leader role: replication, the commit rule, the leader lease and leadership transfer.

use std::collections::VecDeque;

use ticketing_table::table::MS;

use super::configuration::{decode_member, majority_of};
use super::members::next_change;
use super::messages::{
    Append, AppendReply, BATCH, Body, Entry, Heartbeat, HeartbeatReply, InstallSnapshot, Message,
    NOOP, REMOVE, size_of_all,
};
use super::progress::{Progress, State, find};
use super::rounds::Rounds;
use super::state::{NodeState, Role};
use super::step_down::Cause;

/// How many of the latest commits are used to estimate the speed of a quorum's disks.
const COMMITS_TIMED: usize = 8;

/// A leadership transfer that is in progress.
#[derive(Clone, Copy)]
pub struct Transfer {
    pub target: u64,
    /// The deadline of the current phase: the target's catching up, or its election.
    pub until_ns: u64,
    /// Whether the target was sent `TimeoutNow`, which ends the leader lease.
    pub is_sent: bool,
}

/// The leader role, for one term. Its methods name a peer by its position in `peers`.
///
/// # Invariants
///
/// - `peers` has every other voter of the current configuration.
/// - The leader never truncates its log, and moves the commit index only to an entry of its own
///   term that a quorum has synced.
/// - The leader lease counts from the sending of a round of this term. It ends before the quorum
///   that acknowledged the round may vote, even if those nodes restart.
/// - Once `TimeoutNow` is sent, the leader lease never resumes in this term.
pub(super) struct Leader {
    /// The other voters and the learners, in the order in which they were added.
    pub peers: Vec<Progress>,
    pub rounds: Rounds,
    pub transfer_target: Option<Transfer>,
    /// All entries after this index are of this leader's term.
    last_index_at_election: u64,
    /// The stamp of the last entry at the election, from which cluster time continues.
    base_stamp: u64,
    /// The time of the election on this node's clock.
    elected_ns: u64,
    /// The index of this term's first entry, or 0 until the driver has proposed it.
    noop_index: u64,
    /// If set, the next `tick` steps down and starts a campaign back-off.
    step_down_cause: Option<Cause>,
    /// When a heartbeat reply last found the leader lease running. It starts at the election.
    leader_lease_seen_ns: u64,
    /// How long each of the latest commits took, from the proposal of its first entry.
    commit_times_ns: VecDeque<u64>,
    /// The size of the entries after the commit index.
    uncommitted_bytes: usize,
}

impl Leader {
    pub fn new(node: &mut NodeState) -> Self {
        let last_index = node.log.last_index();
        let mut leader = Leader {
            peers: node
                .other_voters()
                .map(|peer| Progress::new(peer, last_index + 1, node.now_ns, None))
                .collect(),
            rounds: Rounds::new(node.now_ns),
            transfer_target: None,
            last_index_at_election: last_index,
            base_stamp: node.log.last_stamp(),
            elected_ns: node.now_ns,
            noop_index: 0,
            step_down_cause: None,
            leader_lease_seen_ns: node.now_ns,
            commit_times_ns: VecDeque::new(),
            uncommitted_bytes: size_of_all(node.log.slice_from(node.commit + 1)),
        };
        leader.begin_round(node);
        leader
    }

    /// Check the invariants of the leader lease and of each peer's progress in a debug build.
    pub fn check_invariants(&self, node: &NodeState) {
        let rounds = &self.rounds;
        debug_assert!(
            rounds.confirmed <= rounds.last && rounds.confirmed_sent_ns <= rounds.begun_ns,
            "the leader lease starts when a round is sent, not when it is acknowledged"
        );
        for peer in &self.peers {
            debug_assert!(
                peer.leader_lease_until_ns
                    < rounds.begun_ns + node.timing.vote_refusal_ns + node.timing.extra_max_ns,
                "an extended leader lease ends before a restarted peer may vote"
            );
            peer.check_invariants(node.log.last_index());
        }
    }

    fn position_of(&self, node_id: u64) -> Option<usize> {
        self.peers.iter().position(|peer| peer.node_id == node_id)
    }

    fn voter(&self, node_id: u64) -> &Progress {
        find(&self.peers, node_id).expect("the progress of every other voter")
    }

    /// Return the highest value that a quorum of the current voters has reached. `own` is this
    /// node's.
    fn quorum_value(&self, node: &NodeState, own: u64, of_peer: fn(&Progress) -> u64) -> u64 {
        let value = |&voter: &u64| {
            if voter == node.node_id {
                own
            } else {
                of_peer(self.voter(voter))
            }
        };
        majority_of(
            node.history.voters().iter().map(value),
            node.configuration().majority(),
        )
    }

    pub fn step(&mut self, node: &mut NodeState, message: &Message) {
        match (self.position_of(message.sender), &message.body) {
            (Some(position), _) if self.peers[position].is_reverted => {}
            (Some(position), Body::AppendReply(reply)) => {
                self.on_append_reply(node, position, reply)
            }
            (Some(position), Body::HeartbeatReply(reply)) => {
                self.on_heartbeat_reply(node, position, reply)
            }
            _ => assert!(
                !message.is_from_leader(),
                "two leaders in term {}: {message:?}",
                node.term
            ),
        }
    }

    /// Handle expired timers. Return `Role::Follower` if this node must step down.
    pub fn tick(&mut self, node: &mut NodeState) -> Option<Role> {
        let now_ns = node.now_ns;
        if !node.is_alone() {
            if now_ns - self.rounds.confirmed_sent_ns >= node.timing.step_down_ns
                || self.disk_lags(node)
            {
                return Some(Role::Follower);
            }
            if let Some(cause) = self.step_down_cause {
                node.campaign_backoff.add(cause, now_ns);
                return Some(Role::Follower);
            }
        }
        if let Some(transfer) = self.transfer_target
            && now_ns >= transfer.until_ns
        {
            self.transfer_target = None;
            // The target may still be elected at any moment, so the leader lease can't resume.
            if transfer.is_sent {
                return Some(Role::Follower);
            }
        }
        if now_ns - self.rounds.begun_ns >= node.timing.heartbeat_ns {
            self.begin_round(node);
        }
        self.replace_members(node);
        None
    }

    /// Return whether another leader would do better. If all disks are slow, an election only
    /// interrupts service.
    fn disk_lags(&self, node: &NodeState) -> bool {
        let mut limit_ns = node.timing.sync_dead_ns;
        if node.commit > node.stable_index() {
            let usual_ns =
                node.timing.sync_lag_factor * self.commit_times_ns.iter().max().unwrap_or(&0);
            limit_ns = limit_ns.min(usual_ns.max(node.timing.sync_hangs_ns));
        }
        node.saves.waited_ns(node.now_ns) >= limit_ns
    }

    /// Return the peers that answer heartbeats, but haven't received entries for too long.
    pub fn cut_off(&self, node: &NodeState) -> Vec<u64> {
        let timing = &node.timing;
        let slack_ns = timing.delivery_round_trips * (node.now_ns - self.rounds.confirmed_sent_ns);
        let is_cut_off = |peer: &&Progress| {
            let needs_snapshot = peer.next <= node.log.base_index();
            let limit_ns = if needs_snapshot {
                timing.snapshot_delivery_ns
            } else {
                timing.delivery_ns
            };
            peer.delivery.missing_ns >= limit_ns + slack_ns
                && peer.is_recently_active(node.now_ns, timing)
        };
        self.peers
            .iter()
            .filter(is_cut_off)
            .map(|peer| peer.node_id)
            .collect()
    }

    /// Return whether some voters are cut off, and the other active ones are no quorum.
    fn is_undelivered(&self, node: &NodeState) -> bool {
        let all_cut_off = self.cut_off(node);
        let (cut_off, others): (Vec<u64>, Vec<u64>) = node
            .history
            .voters()
            .iter()
            .partition(|voter| all_cut_off.contains(voter));
        let is_reached = |&voter: &u64| {
            voter == node.node_id
                || self
                    .voter(voter)
                    .is_recently_active(node.now_ns, &node.timing)
        };
        !cut_off.is_empty()
            && others.into_iter().filter(is_reached).count() < node.configuration().majority()
    }

    /// Step down at the next `tick`. If another leader would probably do no better, do so only
    /// after leading for `Timing::futile_step_down_ns`.
    fn request_step_down(&mut self, node: &NodeState, cause: Cause) {
        // If more nodes have stepped down than the cluster can spare, every link is probably
        // broken.
        let untried = node
            .other_voters()
            .filter(|&voter| !self.voter(voter).has_given_way)
            .count();
        let is_hopeless = untried < node.configuration().majority()
            || node
                .campaign_backoff
                .had_no_successor(node.heard_ns, node.now_ns);
        if !is_hopeless || node.now_ns - self.elected_ns >= node.timing.futile_step_down_ns {
            self.step_down_cause = Some(cause);
        }
    }

    pub fn wake_ns(&self, node: &NodeState) -> Option<u64> {
        let due_ns = self.rounds.begun_ns + node.timing.heartbeat_ns;
        (!self.peers.is_empty()).then(|| {
            self.transfer_target
                .map_or(due_ns, |transfer| due_ns.min(transfer.until_ns))
        })
    }

    pub fn unreachable(&mut self, peer: u64) {
        if let Some(position) = self.position_of(peer) {
            self.peers[position].become_probe();
        }
    }

    /// Make a returning peer answer a heartbeat before it gets a snapshot, which would hide that it
    /// has lost data.
    pub fn reconnected(&mut self, node: &NodeState, peer: u64) {
        let Some(position) = self.position_of(peer) else {
            return;
        };
        let matched = self.peers[position].matched;
        // A heartbeat can reveal only the loss of entries that this leader saw acknowledged.
        let has_acknowledged = matched > 0;
        let needs_snapshot = matched < node.log.base_index();
        if has_acknowledged && needs_snapshot {
            self.peers[position].pause(self.rounds.last);
        }
    }

    // Heartbeats

    fn begin_round(&mut self, node: &mut NodeState) {
        let round = self.rounds.begin(node.now_ns);
        for peer in &self.peers {
            // Beyond `matched`, the peer's log may differ from this one, so it must not commit
            // further.
            let heartbeat = Heartbeat {
                commit: node.commit.min(peer.matched),
                round,
            };
            let body = if peer.is_reverted {
                Body::Reverted
            } else {
                Body::Heartbeat(heartbeat)
            };
            node.send(peer.node_id, body);
        }
    }

    /// Return whether this node has the leader lease, so that no other can have been elected. The
    /// [parent module](super) gives the argument.
    pub fn has_leader_lease(&self, node: &NodeState, now_ns: u64) -> bool {
        if node.is_alone() {
            return true;
        }
        // Followers vote at once in a transfer, so their acknowledgements prove nothing once the
        // target is asked.
        if self
            .transfer_target
            .is_some_and(|transfer| transfer.is_sent)
        {
            return false;
        }
        self.rounds.confirmed > 0 && self.is_within_leader_lease(node, now_ns)
    }

    /// Return whether the plain or the extended leader lease covers `now_ns`.
    ///
    /// The plain lease survives membership changes. Quorums that are one change apart overlap. A
    /// second change waits until a new quorum has acknowledged the first, and each of those nodes
    /// began to refuse votes anew when it received that entry.
    fn is_within_leader_lease(&self, node: &NodeState, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.rounds.confirmed_sent_ns) < node.timing.leader_lease_ns
            || self.has_extended_leader_lease(node, now_ns)
    }

    /// Return whether a quorum's heartbeat replies, each with its timeout extension, still support
    /// the leader lease. The quorum is counted anew among the current voters, because two
    /// membership changes could replace the one that promised before its extensions end.
    pub fn has_extended_leader_lease(&self, node: &NodeState, now_ns: u64) -> bool {
        now_ns < self.quorum_value(node, u64::MAX, |peer| peer.leader_lease_until_ns)
    }

    fn on_heartbeat_reply(
        &mut self,
        node: &mut NodeState,
        position: usize,
        message: &HeartbeatReply,
    ) {
        self.heard_from(node, position, message.round);
        let peer = &mut self.peers[position];
        let now_ns = node.now_ns;
        let mut received = message.received.map(|received| received.max(peer.matched));
        if received.is_some() {
            peer.had_space_ns = now_ns;
        }
        // However slow the link is, another leader or another attempt would only start the transfer
        // again.
        if message.is_receiving {
            received = None;
            peer.snapshot_ns = now_ns;
        }
        peer.delivery.reported(received, now_ns);
        peer.has_given_way = message.has_given_way;
        if let Some(sent_ns) = self.rounds.sent_ns(message.round) {
            let extra_ns = (u64::from(message.extra_ms) * MS).min(node.timing.extra_max_ns);
            peer.leader_lease_until_ns = peer
                .leader_lease_until_ns
                .max(sent_ns + node.timing.leader_lease_ns + extra_ns);
        }
        if self.is_within_leader_lease(node, now_ns) {
            self.leader_lease_seen_ns = now_ns;
        }
        if now_ns - self.leader_lease_seen_ns >= node.timing.no_leader_lease_max_ns {
            self.request_step_down(node, Cause::Late);
        } else if self.peers[position].delivery.missing_ns != 0 && self.is_undelivered(node) {
            self.request_step_down(node, Cause::Undelivered);
        }
        let peer = &mut self.peers[position];
        // The peer is alive but may have dropped the snapshot, for example because its disk was
        // full.
        if peer.state == State::Snapshot
            && now_ns - peer.snapshot_ns >= node.timing.snapshot_retry_ns
        {
            peer.become_probe();
        }
        // The acknowledgement may have been lost. The reply to an empty `Append` shows whether the
        // peer has the snapshot.
        if let (State::Snapshot, Some(snapshot)) = (peer.state, &peer.snapshot) {
            let to = peer.node_id;
            let (prev_index, prev_term) = (snapshot.index, snapshot.term);
            return self.send_append(node, to, prev_index, prev_term, Vec::new());
        }
        peer.heard_round(message.round);
        // If an earlier `Append` was lost, the peer reveals that by rejecting an empty one.
        if peer.matched < node.log.last_index() || peer.state == State::Probe {
            self.replicate(node, position, true);
        }
    }

    /// Record a reply, and renew the leader lease if a quorum has now acknowledged a later round.
    fn heard_from(&mut self, node: &NodeState, position: usize, round: u64) {
        let peer = &mut self.peers[position];
        peer.heard_ns = node.now_ns;
        peer.answered = true;
        if round > peer.round {
            peer.round = round;
            self.rounds
                .confirm(self.quorum_value(node, self.rounds.last, |peer| peer.round));
        }
    }

    // Entries

    pub fn may_propose(&self, node: &NodeState) -> bool {
        let unsynced = node
            .log
            .last_index()
            .saturating_sub(node.stable_index().max(self.last_index_at_election));
        !node.is_full
            && self.noop_index > 0
            && self.transfer_target.is_none()
            && unsynced < node.windows.unsynced_entries
            && self.uncommitted_bytes <= node.windows.uncommitted_bytes
    }

    /// Return the stamp for a new entry. Time continues from the last entry before the election, so
    /// an election can make a client's lease expire late, but never early.
    pub fn cluster_time(&self, node: &NodeState, now_ns: u64) -> u64 {
        node.log.last_stamp().max(
            self.base_stamp
                .saturating_add(now_ns.saturating_sub(self.elected_ns)),
        )
    }

    /// Append an entry and return its index, or None if it is refused. A term has exactly one
    /// `NOOP`, which comes first.
    pub fn propose(&mut self, node: &mut NodeState, kind: u8, payload: Vec<u8>) -> Option<u64> {
        if kind == NOOP {
            if self.noop_index > 0 {
                return None;
            }
            self.noop_index = node.log.last_index() + 1;
        } else if !self.may_propose(node) {
            return None;
        }
        Some(self.append(node, kind, payload))
    }

    fn append(&mut self, node: &mut NodeState, kind: u8, payload: Vec<u8>) -> u64 {
        if kind == REMOVE {
            let (_, removed) = decode_member(&payload).expect("a payload from `next_change`");
            self.peers.retain(|peer| peer.node_id != removed);
        }
        let index = node.log.last_index() + 1;
        let stamp = self.cluster_time(node, node.now_ns);
        let entry = Entry {
            index,
            term: node.term,
            kind,
            stamp,
            payload: payload.into(),
        };
        self.uncommitted_bytes += entry.size();
        node.append(entry);
        for position in 0..self.peers.len() {
            self.replicate(node, position, false);
        }
        // A change of members can lower the majority, and thereby commit entries.
        if kind != BATCH {
            self.advance_commit(node);
        }
        index
    }

    /// Send a peer as many entries as its window allows, or a snapshot if they are compacted. With
    /// `even_empty`, send an `Append` even if there are no entries or the window is full.
    fn replicate(&mut self, node: &mut NodeState, position: usize, mut even_empty: bool) {
        while even_empty || self.peers[position].next != node.log.last_index() + 1 {
            let peer = &mut self.peers[position];
            let can_send = peer.can_send(&node.windows);
            if !(can_send || (even_empty && peer.state == State::Replicate)) {
                return;
            }
            let to = peer.node_id;
            let previous = peer.next - 1;
            let Some(previous_term) = node.log.term(previous) else {
                return self.send_snapshot(node, position);
            };
            let entries = if can_send {
                node.log.slice_within(peer.next, node.windows.append_bytes)
            } else {
                &[]
            };
            if entries.is_empty() && !even_empty {
                return;
            }
            peer.sent(entries, self.rounds.last);
            let entries = entries.to_vec();
            self.send_append(node, to, previous, previous_term, entries);
            even_empty = false;
        }
    }

    fn send_append(
        &self,
        node: &mut NodeState,
        to: u64,
        prev_index: u64,
        prev_term: u64,
        entries: Vec<Entry>,
    ) {
        let append = Append {
            prev_index,
            prev_term,
            entries,
            commit: node.commit,
            round: self.rounds.last,
        };
        node.send(to, Body::Append(append));
    }

    fn send_snapshot(&mut self, node: &mut NodeState, position: usize) {
        let peer = &mut self.peers[position];
        let snapshot = node
            .snapshot
            .clone()
            .expect("a snapshot of the entries that are compacted");
        peer.become_snapshot(snapshot.clone(), node.now_ns);
        node.send(
            peer.node_id,
            Body::InstallSnapshot(InstallSnapshot {
                snapshot,
                round: self.rounds.last,
            }),
        );
    }

    fn on_append_reply(&mut self, node: &mut NodeState, position: usize, message: &AppendReply) {
        if !message.accepted && self.peers[position].has_lost_entries(message.index, message.round)
        {
            return self.peers[position].mark_reverted();
        }
        self.heard_from(node, position, message.round);
        if message.index > node.log.last_index() {
            return;
        }
        let peer = &mut self.peers[position];
        if message.accepted {
            let has_advanced = peer.accepted(message.index, node.log.base_index());
            if has_advanced {
                peer.match_round = self.rounds.last;
                if message.index > node.commit {
                    self.advance_commit(node);
                }
                self.try_send_timeout_now(node);
            }
        } else {
            let next = node.log.last_at_most(message.hint_index, message.hint_term) + 1;
            let is_current = peer.refused(message.index, next);
            if !is_current {
                return;
            }
        }
        let must_probe = self.peers[position].state == State::Probe && !message.accepted;
        self.replicate(node, position, must_probe);
    }

    /// Commit the entries that a majority has synced, if the last of them is from this term. A
    /// later leader could still replace an entry of an earlier term, even if a majority has it.
    pub fn advance_commit(&mut self, node: &mut NodeState) {
        let index = self.quorum_value(node, node.stable_index(), |peer| peer.matched);
        if index <= node.commit || node.log.term(index) != Some(node.term) {
            return;
        }
        let done = node.log.slice(node.commit + 1, index);
        self.uncommitted_bytes -= size_of_all(done);
        let took_ns = self
            .cluster_time(node, node.now_ns)
            .saturating_sub(done[0].stamp.max(self.base_stamp));
        if self.commit_times_ns.len() == COMMITS_TIMED {
            self.commit_times_ns.pop_front();
        }
        self.commit_times_ns.push_back(took_ns);
        node.commit_to(index);
    }

    // Transfer

    /// Begin a leadership transfer to an active voter, and return its id. Without a `target`,
    /// prefer voters that have no campaign back-off, and then the highest match index.
    pub fn transfer(&mut self, node: &mut NodeState, target: Option<u64>) -> Option<u64> {
        if self.transfer_target.is_some() {
            return None;
        }
        let is_fit = |peer: &&Progress| {
            let is_wanted = target.is_none_or(|target| target == peer.node_id);
            is_wanted
                && node.history.voters().contains(&peer.node_id)
                && peer.is_recently_active(node.now_ns, &node.timing)
        };
        let best = self
            .peers
            .iter()
            .filter(is_fit)
            .max_by_key(|peer| (!peer.has_given_way, peer.matched, peer.node_id))?;
        let target = best.node_id;
        // The target must sync the remaining entries, which takes a while if all disks are slow.
        let sync_grace_ns = (2 * self.commit_times_ns.iter().min().unwrap_or(&0))
            .min(node.timing.sync_grace_max_ns);
        let until_ns = node.now_ns + node.timing.transfer_ns + sync_grace_ns;
        self.transfer_target = Some(Transfer {
            target,
            until_ns,
            is_sent: false,
        });
        self.try_send_timeout_now(node);
        Some(target)
    }

    /// See `Raft::give_way`.
    pub fn give_way(&mut self, node: &mut NodeState) {
        let mut willing: Vec<u64> = self
            .peers
            .iter()
            .filter(|peer| !peer.has_given_way && peer.matched == node.log.last_index())
            .map(|peer| peer.node_id)
            .collect();
        willing.sort_unstable();
        for voter in willing {
            self.transfer(node, Some(voter));
        }
    }

    /// Ask the target of a transfer to campaign, once it has synced the whole log.
    fn try_send_timeout_now(&mut self, node: &mut NodeState) {
        let Some(Transfer {
            target,
            is_sent: false,
            ..
        }) = self.transfer_target
        else {
            return;
        };
        if find(&self.peers, target).is_some_and(|peer| peer.matched >= node.log.last_index()) {
            self.transfer_target = Some(Transfer {
                target,
                until_ns: node.now_ns + node.timing.transfer_ns,
                is_sent: true,
            });
            node.send(target, Body::TimeoutNow);
        }
    }

    // Members

    pub fn join(&mut self, node: &mut NodeState, learner: u64, slot: u8) -> bool {
        if node.history.voters().contains(&learner)
            || usize::from(slot) >= node.configuration().slots
        {
            return false;
        }
        if self.position_of(learner).is_none() {
            self.peers.push(Progress::new(
                learner,
                node.log.last_index() + 1,
                node.now_ns,
                Some(slot),
            ));
            self.replicate(node, self.peers.len() - 1, true);
        }
        true
    }

    pub fn leave(&mut self, node: &NodeState, learner: u64) {
        if !node.history.voters().contains(&learner) {
            self.peers.retain(|peer| peer.node_id != learner);
        }
    }

    fn replace_members(&mut self, node: &mut NodeState) {
        if self.peers.iter().all(|peer| peer.slot.is_none()) {
            return;
        }
        // The previous change and this term's NOOP must be committed first. Otherwise, there could
        // be two majorities with no node in common.
        let is_settled =
            self.noop_index > 0 && node.commit >= self.noop_index.max(node.history.changed_at());
        if !is_settled || !self.may_propose(node) {
            return;
        }
        if let Some((kind, payload)) = next_change(node, &self.peers) {
            self.append(node, kind, payload);
        }
    }
}
