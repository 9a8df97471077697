//! Decides when a leader adds an entry to the log, and tracks the entries in flight.
//!
//! This is the policy for group commit. It affects only latency and throughput. An entry is *in
//! flight* here from its proposal until it is applied.

use std::collections::VecDeque;

use ticketing_table::deadlines::NEVER;
use ticketing_table::table::Table;

use super::callers::Callers;
use super::entries::{TURN_WORK_MAX, WORK_PER_TURN};
use super::turn_queue::{TurnQueue, TurnRun, encode};
use crate::SECOND;
use crate::raft::core::Raft;
use crate::raft::messages::BATCH;
use crate::raft::timing::Windows;

/// The entries that are proposed but not yet applied may cost this much. The more, the fewer syncs
/// a flood needs.
const PROPOSED_WORK_MAX: usize = 2 * TURN_WORK_MAX;
/// From this much pending work on, requests are no longer delayed to batch them.
const BATCHING_WORK_MAX: usize = 128;
/// Up to this many entries may be in flight for requests that arrive one by one.
const SINGLES_MAX: usize = 8;
/// How long after proposing an entry the node may delay new requests to batch them.
const BATCH_DELAY_NS: u64 = 4_000_000;

/// Return Raft's windows, raised so that at least `SINGLES_MAX` entries may be unsynced.
pub fn widen_windows(windows: Windows) -> Windows {
    Windows {
        unsynced_entries: windows.unsynced_entries.max(SINGLES_MAX as u64),
        ..windows
    }
}

/// An entry that this node has proposed but not yet applied.
pub struct Proposed {
    /// The entry's requests. An entry that only advances the clock has none.
    pub runs: Vec<TurnRun>,
    index: u64,
    /// The estimated cost of applying it.
    work: usize,
}

/// The `BATCH` entries that this node has proposed in its current term. The node drops them all
/// when it steps down, because another leader may put other entries at their indexes.
///
/// # Invariants
///
/// - `in_flight` is in the order of the log, and has no entry that has been applied. It has gaps
///   where the log has entries of other kinds.
/// - `work` is the sum of its entries' work.
#[derive(Default)]
pub struct Proposals {
    in_flight: VecDeque<Proposed>,
    work: usize,
    /// When the latest entry was applied.
    applied_ns: u64,
}

impl Proposals {
    pub fn count(&self) -> usize {
        self.in_flight.len()
    }

    /// Return whether queued requests should become an entry now.
    pub fn is_due(&self, raft: &Raft, callers: &Callers, queue: &TurnQueue) -> bool {
        let has_budget = self.work < PROPOSED_WORK_MAX;
        // Busy clients wait, so that the rest of the budget stays free for others.
        if queue.size == 0 || !has_budget || !raft.may_propose() || queue.has_only_busy_clients() {
            return false;
        }
        let is_disk_idle = raft.stable_index() == raft.log.last_index();
        if self.work + queue.requests >= BATCHING_WORK_MAX {
            true
        } else if !callers.are_closed_loop() {
            is_disk_idle || self.is_traffic_light()
        } else if !self.in_flight.is_empty() {
            // A second write would only queue behind the first, and split the callers in two.
            is_disk_idle && raft.cluster_time(raft.now_ns) - raft.log.last_stamp() >= BATCH_DELAY_NS
        } else {
            queue.requests >= callers.expected || raft.now_ns >= callers.until_ns
        }
    }

    /// In light traffic, each request gets its own entry at once, so that it is waiting at every
    /// disk when the next sync begins. Otherwise, one entry takes all requests that have arrived
    /// during a sync.
    fn is_traffic_light(&self) -> bool {
        let is_single = |last: &Proposed| match &last.runs[..] {
            [] => true,
            [run] => run.requests <= 1,
            _ => false,
        };
        self.in_flight.len() < SINGLES_MAX && self.in_flight.back().is_none_or(is_single)
    }

    /// Return when queued requests stop waiting for other callers, or `NEVER`.
    pub fn wake_ns(&self, raft: &Raft, callers: &Callers, queue: &TurnQueue) -> u64 {
        if queue.size > 0 && self.in_flight.is_empty() && callers.until_ns > raft.now_ns {
            return callers.until_ns;
        }
        NEVER
    }

    /// Propose the queued requests until Raft stops accepting entries.
    pub fn propose(
        &mut self,
        raft: &mut Raft,
        callers: &Callers,
        queue: &mut TurnQueue,
        table: &Table,
        now: u64,
    ) {
        while self.is_due(raft, callers, queue) {
            let (runs, mut work) = queue.take(table);
            if table.wake_at() <= raft.cluster_time(now) {
                // Applying the entry will also handle the deadlines that have passed.
                work += WORK_PER_TURN;
            }
            self.put(raft, runs, work, now);
        }
    }

    /// Return when to propose the next empty entry, or `NEVER`. `wake_at` is the table's next
    /// deadline, in cluster time.
    pub fn tick_at(&self, raft: &Raft, wake_at: u64, now: u64) -> u64 {
        if wake_at == NEVER || (!self.in_flight.is_empty() && raft.log.last_stamp() >= wake_at) {
            return NEVER;
        }
        let mut due_ns = now + wake_at.saturating_sub(raft.cluster_time(now));
        if self.in_flight.is_empty() {
            // An idle log gets an entry every second, so that a restart prolongs no lease by much.
            due_ns = due_ns.min(self.applied_ns + SECOND);
        }
        due_ns.clamp(now, NEVER)
    }

    /// Like `tick_at`, but for a log that has been short of disk space since `since_stamp`. An
    /// entry takes a whole sector, so each one waits until more deadlines have passed.
    pub fn rare_tick_at(&self, raft: &Raft, mut wake_at: u64, since_stamp: u64, now: u64) -> u64 {
        /// The pause between entries is this part of the time that the shortage has lasted.
        const PAUSE_PART: u64 = 16;
        if wake_at == NEVER || !self.in_flight.is_empty() {
            return NEVER;
        }
        let last_stamp = raft.log.last_stamp();
        if wake_at > last_stamp {
            let pause_ns = SECOND.max(last_stamp.saturating_sub(since_stamp) / PAUSE_PART);
            wake_at = wake_at.max(last_stamp + pause_ns);
        }
        (now + wake_at.saturating_sub(raft.cluster_time(now))).min(NEVER)
    }

    /// Propose an empty entry, which only advances the table's clock.
    pub fn tick(&mut self, raft: &mut Raft, now: u64) {
        self.put(raft, Vec::new(), WORK_PER_TURN, now);
    }

    /// Return and forget the entry at `index`, which is about to be applied. Return None if it
    /// isn't in flight, so that no client of this node waits for it.
    pub fn take(&mut self, raft: &Raft, index: u64) -> Option<Proposed> {
        self.applied_ns = raft.now_ns;
        let oldest = self.in_flight.front()?.index;
        debug_assert!(index <= oldest, "no proposed entry is skipped");
        if index != oldest {
            return None;
        }
        let proposed = self.in_flight.pop_front()?;
        self.work -= proposed.work;
        Some(proposed)
    }

    /// Return and forget the runs of the entries that are not on this node's disk.
    pub fn take_unsynced(&mut self, raft: &Raft) -> Vec<TurnRun> {
        let synced = self
            .in_flight
            .partition_point(|proposed| proposed.index <= raft.stable_index());
        let unsynced = self.in_flight.split_off(synced);
        self.work -= unsynced.iter().map(|proposed| proposed.work).sum::<usize>();
        unsynced
            .into_iter()
            .flat_map(|proposed| proposed.runs)
            .collect()
    }

    fn put(&mut self, raft: &mut Raft, runs: Vec<TurnRun>, work: usize, now: u64) {
        let index = raft
            .propose(encode(&runs), now, BATCH)
            .expect("a Raft core that is ready for an entry");
        debug_assert!(
            self.in_flight.back().is_none_or(|last| last.index < index),
            "proposals are in the order of the log"
        );
        self.in_flight.push_back(Proposed { runs, index, work });
        self.work += work;
    }
}

#[cfg(test)]
mod tests {
    use ticketing_table::batch::FRAMES;

    use super::*;
    use crate::cluster::entries::WORK_MAX;
    use crate::dispatcher::Limits;
    use crate::raft::configuration::Configuration;
    use crate::raft::core::founding_entry;
    use crate::raft::messages::NOOP;

    fn sync(raft: &mut Raft) {
        while let Some(save) = raft.take(0).save {
            raft.synced(save.number, 0);
        }
    }

    fn idle_leader() -> Raft {
        let windows = widen_windows(Windows::default());
        let mut raft = Raft::new(
            1,
            Default::default(),
            Box::new(|| 0),
            0,
            Default::default(),
            windows,
        )
        .unwrap();
        let alone = Configuration {
            cluster_id: vec![1; 16],
            members: vec![(0, 1)],
            slots: 1,
        };
        assert!(raft.found(founding_entry(&alone, 1), 0));
        for _ in 0..2 {
            raft.tick(0);
            sync(&mut raft);
        }
        raft.propose(Vec::new(), 0, NOOP).unwrap();
        sync(&mut raft);
        raft
    }

    /// Queue requests from separate clients, and return how many still wait after the turn.
    fn turn(
        raft: &mut Raft,
        proposals: &mut Proposals,
        queue: &mut TurnQueue,
        clients: u64,
    ) -> usize {
        for client in 0..clients {
            queue.add(TurnRun {
                number: client,
                client,
                kind: FRAMES,
                body: Vec::new(),
                requests: 1,
            });
        }
        proposals.propose(
            raft,
            &Callers::default(),
            queue,
            &Table::new(0, Limits::default().of_table()),
            0,
        );
        queue.requests
    }

    #[test]
    fn single_requests_do_not_wait_for_a_sync_until_many_are_in_flight() {
        let mut raft = idle_leader();
        let mut proposals = Proposals::default();
        let mut queue = TurnQueue::new(WORK_MAX);
        for _ in 0..SINGLES_MAX {
            assert_eq!(turn(&mut raft, &mut proposals, &mut queue, 1), 0);
        }
        assert_eq!(turn(&mut raft, &mut proposals, &mut queue, 1), 1);
    }

    #[test]
    fn in_heavier_traffic_one_entry_takes_all_requests_that_arrived_during_a_sync() {
        let mut raft = idle_leader();
        let mut proposals = Proposals::default();
        let mut queue = TurnQueue::new(WORK_MAX);
        let waiting = [2, 1, 1].map(|clients| turn(&mut raft, &mut proposals, &mut queue, clients));
        assert_eq!(waiting, [0, 1, 2]);
        sync(&mut raft);
        assert_eq!(
            (
                turn(&mut raft, &mut proposals, &mut queue, 0),
                proposals.count()
            ),
            (0, 2)
        );
    }
}
