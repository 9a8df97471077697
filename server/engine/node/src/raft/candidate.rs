//! The candidate role, which requests pre-votes and then votes from the other voters.

use std::collections::BTreeSet;

use super::messages::{Body, Message, VoteReply, VoteRequest};
use super::state::{NodeState, Role};

/// The candidate role, for one election attempt. Pre-votes come first, so that a node that returns
/// from a partition can't disrupt the cluster with a new term.
pub struct Candidate {
    /// Whether this attempt is a pre-vote.
    pub is_pre: bool,
    begun_ns: u64,
    /// The voters that would vote for this node in `term`, including itself.
    pre_votes: BTreeSet<u64>,
    /// False in a real election, and after this node has withdrawn for a rival.
    takes_pre_votes: bool,
    /// The nodes that voted for this node in its current term, if it campaigns in that term. They
    /// still count during the next pre-vote, because a slow disk can delay a vote beyond the
    /// timeout.
    votes: Option<BTreeSet<u64>>,
    /// The number of the save with this node's vote for itself, which counts only once it is
    /// synced.
    own_vote_save: u64,
    /// The term that this node is campaigning for.
    term: u64,
}

impl Candidate {
    /// Ask whether the others would vote for this node, without changing its term. `earlier` is the
    /// attempt that has just timed out, if any.
    pub fn begin_pre_vote(node: &mut NodeState, earlier: Option<&Candidate>) -> Self {
        Self::new(node, true, false, earlier)
    }

    /// Begin a term and request votes. `is_transfer` is true if the leader asked for this election.
    pub fn begin_election(node: &mut NodeState, is_transfer: bool) -> Self {
        Self::new(node, false, is_transfer, None)
    }

    fn new(
        node: &mut NodeState,
        is_pre: bool,
        is_transfer: bool,
        earlier: Option<&Candidate>,
    ) -> Self {
        let candidate = Candidate {
            is_pre,
            begun_ns: node.now_ns,
            pre_votes: BTreeSet::from([node.node_id]),
            takes_pre_votes: is_pre,
            votes: if is_pre {
                earlier.and_then(|earlier| earlier.votes.clone())
            } else {
                Some(BTreeSet::new())
            },
            own_vote_save: node.saves.submitted + 1,
            term: node.term + 1,
        };
        node.leader = None;
        if !is_pre {
            node.term = candidate.term;
            node.vote = Some(node.node_id);
        }
        node.timer.retry(node.now_ns);
        candidate.ask(node, is_transfer);
        candidate
    }

    fn ask(&self, node: &mut NodeState, transfer: bool) {
        let (last_index, last_term) = (node.log.last_index(), node.log.last_term());
        let request = VoteRequest {
            pre: self.is_pre,
            last_index,
            last_term,
            transfer,
        };
        for voter in node.other_voters().collect::<Vec<_>>() {
            let message = Message {
                term: self.term,
                ..node.message(voter, Body::VoteRequest(request))
            };
            // A real request waits for the sync, or this node could win votes with entries that a
            // crash then loses. A pre-vote binds nobody.
            node.send_message(message, !self.is_pre);
        }
    }

    pub fn step(&mut self, node: &NodeState, message: &Message) -> Option<Role> {
        if message.is_from_leader() {
            return Some(Role::Follower);
        }
        let Body::VoteReply(VoteReply {
            campaign,
            pre,
            granted: true,
        }) = message.body
        else {
            return None;
        };
        if !node.history.voters().contains(&message.sender) {
            return None;
        }
        if !pre {
            return if campaign == node.term {
                self.count(node, message.sender)
            } else {
                None
            };
        }
        if !self.takes_pre_votes || campaign != self.term {
            return None;
        }
        self.pre_votes.insert(message.sender);
        (self.pre_votes.len() >= node.configuration().majority()).then_some(Role::Candidate)
    }

    /// Withdraw from the pre-vote if `rival`, which has just got this node's pre-vote, has a lower
    /// id. Otherwise, the two would split the vote.
    pub fn withdraw_for(&mut self, node: &mut NodeState, rival: u64) {
        if self.is_pre && rival < node.node_id {
            let has_withdrawn = node.timer.withdraw(node.now_ns, node.term);
            if has_withdrawn {
                self.takes_pre_votes = false;
            }
        }
    }

    pub fn tick(&self, node: &mut NodeState) -> Option<Role> {
        if node.is_alone() || !node.poll_election_timer() {
            return None;
        }
        node.timer.attempts += 1;
        Some(Role::PreCandidate)
    }

    /// Count the candidate's own vote once it is on disk.
    pub fn synced(&mut self, node: &mut NodeState, number: u64) -> Option<Role> {
        if self.is_pre || number < self.own_vote_save {
            return None;
        }
        // The voters must sync too, and their disks are probably as slow as this one.
        let took_ns = node.now_ns - self.begun_ns;
        node.timer.postpone(
            node.now_ns,
            (2 * took_ns).min(node.timing.sync_grace_max_ns),
        );
        self.count(node, node.node_id)
    }

    fn count(&mut self, node: &NodeState, voter: u64) -> Option<Role> {
        let votes = self.votes.as_mut()?;
        votes.insert(voter);
        (votes.len() >= node.configuration().majority()).then_some(Role::Leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::configuration::Configuration;
    use crate::raft::core::{Raft, founding_entry};

    struct Election {
        raft: Raft,
        now_ns: u64,
    }

    impl Election {
        /// Node 2 of three, as a pre-candidate in term 1.
        fn new() -> Self {
            let mut raft = Raft::new(
                2,
                Default::default(),
                Box::new(|| 0),
                0,
                Default::default(),
                Default::default(),
            )
            .unwrap();
            let three = Configuration {
                cluster_id: vec![1; 16],
                members: vec![(0, 1), (1, 2), (2, 3)],
                slots: 3,
            };
            assert!(raft.found(founding_entry(&three, 1), 0));
            let mut election = Election { raft, now_ns: 0 };
            election.sync();
            election.time_out();
            election
        }

        fn sync(&mut self) {
            while let Some(save) = self.raft.take(self.now_ns).save {
                self.raft.synced(save.number, self.now_ns);
            }
        }

        fn time_out(&mut self) {
            while self.raft.take(self.now_ns).now.is_empty() {
                self.now_ns += 10_000_000;
                self.raft.tick(self.now_ns);
            }
        }

        fn receive(&mut self, term: u64, body: Body) -> Role {
            self.raft.step(
                &Message {
                    sender: 1,
                    to: 2,
                    term,
                    body,
                },
                self.now_ns,
            );
            self.sync();
            self.raft.role()
        }

        fn pre_vote(&mut self, campaign: u64) -> Role {
            self.receive(
                campaign - 1,
                Body::VoteReply(VoteReply {
                    campaign,
                    pre: true,
                    granted: true,
                }),
            )
        }

        fn vote(&mut self, campaign: u64) -> Role {
            self.receive(
                campaign,
                Body::VoteReply(VoteReply {
                    campaign,
                    pre: false,
                    granted: true,
                }),
            )
        }
    }

    #[test]
    fn a_late_vote_counts_only_in_the_term_that_it_was_cast_for() {
        let mut election = Election::new();
        election.pre_vote(2);
        election.time_out();
        election.pre_vote(3);
        assert_eq!(election.vote(2), Role::Candidate);
        election.time_out();
        assert_eq!(election.vote(2), Role::PreCandidate);
        assert_eq!(election.vote(3), Role::Leader);
    }

    #[test]
    fn a_pre_candidate_on_fast_links_withdraws_once_for_a_lower_id() {
        let request = VoteRequest {
            pre: true,
            last_index: 1,
            last_term: 1,
            transfer: false,
        };
        let mut election = Election::new();
        election.receive(2, Body::VoteRequest(request));
        assert_eq!(election.pre_vote(2), Role::PreCandidate);
        election.time_out();
        election.receive(2, Body::VoteRequest(request));
        assert_eq!(election.pre_vote(2), Role::Candidate);
    }
}
