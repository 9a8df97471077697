//! Examples of Raft's main rules, on three nodes whose messages and time each test controls.

use ticketing_table::table::MS;

use super::configuration::Configuration;
use super::core::{Raft, founding_entry};
use super::messages::{BATCH, Body, Message, NOOP, VoteRequest};
use super::state::{Restored, Role};
use super::timing::{Timing, Windows};

const ALL: &[u64] = &[1, 2, 3];

/// Nodes 1 to 3. Disks and links take no time, and a timer fires only when a test ticks its node.
struct Cluster {
    nodes: Vec<Raft>,
    now_ns: u64,
}

impl Cluster {
    /// Every log begins with the founding entry, of term 1.
    fn new() -> Self {
        let configuration = Configuration {
            cluster_id: vec![1; 16],
            members: vec![(0, 1), (1, 2), (2, 3)],
            slots: 3,
        };
        let mut nodes = Vec::new();
        for &id in ALL {
            let no_jitter = Box::new(|| 0);
            let mut node = Raft::new(
                id,
                Restored::default(),
                no_jitter,
                0,
                Timing::default(),
                Windows::default(),
            )
            .unwrap();
            assert!(node.found(founding_entry(&configuration, 1), 0));
            nodes.push(node);
        }
        let mut cluster = Cluster { nodes, now_ns: 0 };
        cluster.settle(ALL);
        cluster
    }

    /// Node 1 leads term 2, and has committed its `NOOP` at index 2.
    fn led_by_node_1() -> Self {
        let mut cluster = Cluster::new();
        cluster.campaign(1, ALL);
        cluster.propose(1, NOOP);
        cluster.settle(ALL);
        cluster
    }

    fn node(&mut self, id: u64) -> &mut Raft {
        &mut self.nodes[id as usize - 1]
    }

    /// Act as every node's driver once: sync its save, and return the messages to send.
    fn sync(&mut self) -> Vec<Message> {
        let mut messages = Vec::new();
        for node in &mut self.nodes {
            let effects = node.take(self.now_ns);
            messages.extend(effects.now);
            if let Some(save) = effects.save {
                node.synced(save.number, self.now_ns);
            }
            messages.extend(effects.after_sync);
        }
        messages
    }

    fn deliver(&mut self, message: &Message) {
        let now_ns = self.now_ns;
        self.node(message.to).step(message, now_ns);
    }

    /// Deliver messages among the `connected` nodes until there are no more. All others are lost.
    fn settle(&mut self, connected: &[u64]) {
        for _ in 0..100 {
            let messages = self.sync();
            if messages.is_empty() {
                return;
            }
            for message in messages {
                if connected.contains(&message.sender) && connected.contains(&message.to) {
                    self.deliver(&message);
                }
            }
        }
        panic!("the nodes never stop sending");
    }

    /// Let one heartbeat interval pass, and run a node's timers.
    fn tick(&mut self, id: u64) {
        self.now_ns += 50 * MS;
        let now_ns = self.now_ns;
        self.node(id).tick(now_ns);
    }

    /// Isolate a node until it times out, and then run its election among the `connected` nodes.
    fn campaign(&mut self, id: u64, connected: &[u64]) {
        for _ in 0..100 {
            self.tick(id);
            if self.node(id).role() == Role::PreCandidate {
                return self.settle(connected);
            }
            self.settle(&[id]);
        }
        panic!("node {id} never campaigns");
    }

    fn propose(&mut self, id: u64, kind: u8) -> u64 {
        let now_ns = self.now_ns;
        self.node(id).propose(Vec::new(), now_ns, kind).unwrap()
    }

    fn log_terms(&mut self, id: u64) -> Vec<u64> {
        let entries = self.node(id).log.slice_from(1);
        entries.iter().map(|entry| entry.term).collect()
    }
}

#[test]
fn an_election_needs_a_quorum() {
    let mut cluster = Cluster::new();
    cluster.campaign(1, &[1]);
    assert_eq!(cluster.node(1).role(), Role::PreCandidate);
    assert_eq!(cluster.node(1).term, 1, "a failed pre-vote begins no term");

    cluster.campaign(2, &[2, 3]);
    assert_eq!(cluster.node(2).role(), Role::Leader);
    assert_eq!(cluster.node(2).term, 2);
    assert_eq!(cluster.node(3).vote, Some(2));
}

#[test]
fn a_node_that_lacks_a_committed_entry_is_not_elected() {
    let mut cluster = Cluster::led_by_node_1();
    cluster.propose(1, BATCH);
    cluster.settle(&[1, 2]);

    cluster.campaign(3, &[2, 3]);
    assert_eq!(cluster.node(3).role(), Role::PreCandidate);
    cluster.campaign(2, &[2, 3]);
    assert_eq!(cluster.node(2).role(), Role::Leader);
}

#[test]
fn a_new_leader_overwrites_conflicting_entries() {
    let mut cluster = Cluster::led_by_node_1();
    cluster.propose(1, BATCH);
    cluster.propose(1, BATCH);
    cluster.settle(&[1]);
    cluster.campaign(2, &[2, 3]);
    cluster.propose(2, NOOP);
    cluster.settle(&[2, 3]);
    assert_eq!(cluster.log_terms(1), [1, 2, 2, 2]);
    assert_eq!(cluster.log_terms(2), [1, 2, 3]);

    cluster.tick(2);
    cluster.settle(ALL);
    assert_eq!(cluster.log_terms(1), [1, 2, 3]);
    assert_eq!(cluster.node(1).commit, 3);
}

/// The rule behind figure 8 of the Raft paper.
#[test]
fn an_entry_of_an_earlier_term_is_not_committed_by_counting_replicas() {
    let mut cluster = Cluster::led_by_node_1();
    let old_index = cluster.propose(1, BATCH);
    cluster.settle(&[1]);

    // Node 1 steps down for lack of a quorum, wins term 3, and replicates its old entry.
    cluster.campaign(1, ALL);
    assert_eq!(cluster.node(1).term, 3);
    for peer in cluster.node(1).peers() {
        assert_eq!(peer.matched, old_index);
    }
    assert_eq!(cluster.node(1).commit, old_index - 1);

    cluster.propose(1, NOOP);
    cluster.settle(ALL);
    assert_eq!(cluster.node(1).commit, old_index + 1);
}

#[test]
fn the_leader_lease_ends_before_a_follower_votes() {
    for (round_trip_ms, lease_ms, refusal_ms) in [(1, 350, 400), (300, 650, 700), (600, 750, 800)] {
        let mut cluster = Cluster::led_by_node_1();
        cluster.node(2).measured(round_trip_ms * MS);
        cluster.tick(1);
        cluster.settle(&[1, 2]);
        let lease_end_ns = cluster.now_ns + lease_ms * MS;
        let refusal_end_ns = cluster.now_ns + refusal_ms * MS;

        let leader = cluster.node(1);
        leader.tick(lease_end_ns - 1);
        assert!(leader.has_leader_lease());
        leader.tick(lease_end_ns);
        assert!(leader.is_leader() && !leader.has_leader_lease());

        let request = Message {
            sender: 3,
            to: 2,
            term: 3,
            body: Body::VoteRequest(VoteRequest {
                pre: false,
                last_index: 2,
                last_term: 2,
                transfer: false,
            }),
        };
        let follower = cluster.node(2);
        follower.step(&request, refusal_end_ns - 1);
        assert_eq!((follower.term, follower.vote), (2, Some(1)));
        follower.step(&request, refusal_end_ns);
        assert_eq!((follower.term, follower.vote), (3, Some(3)));
    }
}

#[test]
fn a_leader_that_was_suspended_applies_nothing_until_it_renews_its_lease() {
    let mut cluster = Cluster::led_by_node_1();
    cluster.tick(1);
    let index = cluster.propose(1, BATCH);
    for message in cluster.sync() {
        cluster.deliver(&message);
    }

    // The replies wait in the leader's sockets. They commit the entry, but give no leader lease.
    cluster.now_ns += 500 * MS;
    cluster.settle(ALL);
    assert_eq!(cluster.node(1).commit, index);
    assert_eq!(cluster.node(1).applied, index - 1);

    cluster.tick(1);
    cluster.settle(ALL);
    assert_eq!(cluster.node(1).applied, index);
}

/// An evicted payload is read from the disk, so it must be there first.
#[test]
fn a_payload_that_is_applied_is_evicted_only_once_it_is_synced() {
    let mut cluster = Cluster::led_by_node_1();
    let now_ns = cluster.now_ns;
    let leader = cluster.node(1);
    let index = leader.propose(vec![7], now_ns, BATCH).unwrap();

    // The followers commit the entry while the leader's own save is pending.
    let effects = leader.take(now_ns);
    for message in &effects.now {
        cluster.deliver(message);
    }
    cluster.settle(ALL);
    let leader = cluster.node(1);
    assert_eq!((leader.applied, leader.stable_index()), (index, index - 1));

    leader.evict(index, 0);
    assert_eq!(leader.log.slice_from(index)[0].payload.bytes(), [7]);
    leader.synced(effects.save.unwrap().number, now_ns);
    leader.evict(index, 0);
    assert_eq!(leader.log.slice_from(index)[0].payload.cached(), None);
}
