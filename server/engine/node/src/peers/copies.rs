//! Finds out that a node runs in two processes, because its data directory was copied.
//!
//! A process lives for one stretch of time. So if A answers, then B with the same node id, and then
//! A again, the two have run at once. Each answer must be to a question that was asked after the
//! previous answer had arrived, because a dead process's last frames can arrive late.

use std::collections::{BTreeMap, BTreeSet};

use super::hello::Card;

/// How many processes of one slot are remembered. The one that answered last is never dropped.
const PROCESSES_MAX: usize = 8;

struct Process {
    node_id: u64,
    /// The random number by which the process has named itself in the handshake.
    run: u64,
    /// When its first answer arrived.
    first_ns: u64,
    /// When another process of the same node was first known to have run after that.
    rival_ns: Option<u64>,
}

/// Tracks the processes of one node's peers.
#[derive(Default)]
pub struct Copies {
    /// Each slot's processes, in the order of their last answers.
    by_slot: BTreeMap<u8, Vec<Process>>,
    /// The ids of the nodes that are known to have run in two processes.
    copied: BTreeSet<u64>,
}

impl Copies {
    /// Record an authenticated answer to a question from `asked_ns`. Return whether the sender's
    /// node is known to have run in two processes.
    pub fn answered(&mut self, card: &Card, asked_ns: u64, now: u64) -> bool {
        let processes = self.by_slot.entry(card.hello.slot).or_default();
        let node_id = card.hello.node_id;
        let run = card.run;
        let own = match processes
            .iter()
            .position(|process| (process.node_id, process.run) == (node_id, run))
        {
            Some(place) => processes.remove(place),
            None => Process {
                node_id,
                run,
                first_ns: now,
                rival_ns: None,
            },
        };
        if own.rival_ns.is_some_and(|rival_ns| rival_ns < asked_ns) {
            self.copied.insert(node_id);
        }
        for other in processes
            .iter_mut()
            .filter(|other| other.node_id == node_id && other.first_ns < asked_ns)
        {
            other.rival_ns.get_or_insert(now);
        }
        processes.push(own);
        processes.drain(..processes.len().saturating_sub(PROCESSES_MAX));
        self.copied.contains(&node_id)
    }
}
