//! The follower role, which receives entries, heartbeats and snapshots from the leader.

use ticketing_table::table::MS;

use super::messages::{
    Append, AppendReply, Body, Heartbeat, HeartbeatReply, InstallSnapshot, Message,
};
use super::state::{NodeState, Role};

#[derive(Default)]
pub struct Follower {
    /// The last index up to which this leader's entries have arrived, synced or not.
    received: u64,
    /// Whether part of a long message has arrived since the last heartbeat reply.
    pub is_receiving: bool,
}

impl Follower {
    pub fn step(&mut self, node: &mut NodeState, message: &Message) -> Option<Role> {
        if message.is_from_leader() {
            node.leader = Some(message.sender);
            node.heard_ns = Some(node.now_ns);
            node.timer.heard(node.now_ns);
        }
        match &message.body {
            Body::Append(append) => self.on_append(node, message.sender, append),
            Body::Heartbeat(heartbeat) => self.on_heartbeat(node, message.sender, heartbeat),
            Body::InstallSnapshot(install) => self.on_install(node, message.sender, install),
            Body::TimeoutNow if node.may_campaign() => return Some(Role::Candidate),
            _ => {}
        }
        None
    }

    pub fn tick(&self, node: &mut NodeState) -> Option<Role> {
        debug_assert!(
            node.heard_ns.is_none_or(
                |heard_ns| node.timer.deadline_ns >= heard_ns + node.timing.vote_refusal_ns
            ),
            "a follower doesn't time out during the leader lease"
        );
        if node.is_alone() {
            return (!node.is_full).then_some(Role::Candidate);
        }
        (node.now_ns >= node.timer.deadline_ns && node.poll_election_timer())
            .then_some(Role::PreCandidate)
    }

    /// Campaign early if the lost connection was to the leader, which has then probably stopped.
    pub fn unreachable(&self, node: &mut NodeState, peer: u64) {
        if node.leader != Some(peer) {
            return;
        }
        if let Some(heard_ns) = node.heard_ns {
            let first = node
                .configuration()
                .members
                .iter()
                .map(|&(_, node_id)| node_id)
                .find(|&member| member != peer);
            // A promised timeout extension delays the campaign as a later heartbeat would.
            let refusal_start_ns = node.refuses_votes_until_ns - node.timing.vote_refusal_ns;
            let timeout_start_ns = heard_ns.max(refusal_start_ns);
            node.timer
                .leader_gone(timeout_start_ns, first == Some(node.node_id));
        }
    }

    fn on_heartbeat(&mut self, node: &mut NodeState, sender: u64, message: &Heartbeat) {
        node.commit_to(message.commit);
        // After a restart, only a log on its disk tells a node that it may have promised a timeout
        // extension.
        let extra_ns = if node.stable_index() > 0 {
            node.timer.extra_ns
        } else {
            0
        };
        if extra_ns > 0 {
            node.refuses_votes_until_ns = node
                .refuses_votes_until_ns
                .max(node.now_ns + node.timing.vote_refusal_ns + extra_ns);
        }
        let reply = HeartbeatReply {
            round: message.round,
            received: (!node.is_full).then_some(self.received),
            has_given_way: node.is_leaving || node.campaign_backoff.backoff_ns(node.now_ns) != 0,
            is_receiving: std::mem::take(&mut self.is_receiving),
            extra_ms: (extra_ns / MS) as u16,
        };
        node.send(sender, Body::HeartbeatReply(reply));
    }

    fn on_append(&mut self, node: &mut NodeState, sender: u64, message: &Append) {
        node.leader_commit = node.leader_commit.max(Some(message.commit));
        if node.is_full && !message.entries.is_empty() {
            return;
        }
        let previous = message.prev_index;
        let round = message.round;
        let agreed = previous.saturating_add(message.entries.len() as u64);
        // The message is stale. Every leader has all committed entries, so the logs match up to the
        // commit index.
        if previous < node.commit {
            self.received = self.received.max(agreed);
            return self.answer(node, sender, round, node.commit);
        }
        if node.log.term(previous) != Some(message.prev_term) {
            let hint_index = node
                .log
                .last_at_most(previous.min(node.log.last_index()), message.prev_term);
            let hint_term = node.log.term(hint_index).unwrap_or(0);
            let reply = AppendReply {
                accepted: false,
                index: previous,
                hint_index,
                hint_term,
                round,
            };
            return node.send(sender, Body::AppendReply(reply));
        }
        if let Some(conflict) = node.log.first_conflict(&message.entries) {
            if conflict <= node.log.last_index() {
                node.truncate_from(conflict);
            }
            let already_held = (conflict - previous - 1) as usize;
            for entry in &message.entries[already_held..] {
                node.append(entry.clone());
            }
        }
        node.commit_to(message.commit.min(agreed));
        self.answer(node, sender, round, agreed);
    }

    fn on_install(&mut self, node: &mut NodeState, sender: u64, message: &InstallSnapshot) {
        let snapshot = &message.snapshot;
        node.leader_commit = node.leader_commit.max(Some(snapshot.index));
        if node.is_full {
            return;
        }
        if snapshot.index > node.commit {
            if node.log.term(snapshot.index) == Some(snapshot.term) {
                node.commit_to(snapshot.index);
            } else {
                node.restore(snapshot.clone());
            }
        }
        self.answer(node, sender, message.round, node.commit);
    }

    /// Tell the leader that the logs match up to `index`, once those entries are on disk.
    ///
    /// A newer leader may replace them before they are written, and the reply still goes out. That
    /// can't commit them: the quorum that elected the newer leader lacks them, and rejects the old
    /// term.
    fn answer(&mut self, node: &mut NodeState, leader: u64, round: u64, index: u64) {
        self.received = self.received.max(index);
        let reply = AppendReply {
            accepted: true,
            index,
            hint_index: 0,
            hint_term: 0,
            round,
        };
        node.send_after_sync(leader, Body::AppendReply(reply));
    }
}
