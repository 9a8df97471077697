//! Passes the replies of applied entries to the clients, and signs of life to those that still wait.

use std::mem::take;

use ticketing_table::batch;

use super::Serving;
use crate::SECOND;
use crate::cluster::turn_queue::TurnRun;
use crate::dispatcher::Dispatcher;
use crate::frames::{self, Refusal};
use crate::raft::messages::Entry;

impl<S> Dispatcher<S, Serving> {
    /// Apply a committed entry that was made of `runs`, and pass its replies to the clients. The
    /// caller must hold the leader lease.
    pub(in crate::cluster) fn apply(
        &mut self,
        entry: &Entry,
        runs: &[TurnRun],
        now: u64,
    ) -> Result<(), String> {
        self.mode.replica.apply(entry)?;
        self.mode.queue.applied(runs);
        let mut answered = take(&mut self.mode.answered);
        answered.clear();
        self.deliver_replies(|connection| {
            connection.served.unanswered_at = None;
            answered.push(connection.number);
        });
        self.mode.answered = answered;
        let opens_or_ends = |run: &&TurnRun| matches!(run.kind, batch::CONNECT | batch::DETACH);
        for run in runs.iter().filter(opens_or_ends) {
            if let Some(handle) = self.handle_of(run.number) {
                let served = &mut self.connections[handle].served;
                served.is_late = false;
                served.is_detached = run.kind == batch::DETACH;
            }
        }
        let table = &mut self.mode.replica.table;
        let refused = take(&mut table.refused);
        let events = take(&mut table.counts.events);
        self.mode.replica.forget_results();
        for (number, frame) in refused {
            if let Some(handle) = self.handle_of(number) {
                self.refuse(handle, Refusal::of_frame(&frame), now);
            }
        }
        for event in events {
            self.log_table_event(event, now);
        }
        Ok(())
    }

    /// Complete the turn's output, and return when the next connection's timer is due, or `NEVER`.
    pub(in crate::cluster) fn finish_outputs(&mut self, now: u64, cluster_time_ns: u64) -> u64 {
        self.mode.cluster_time_ns = cluster_time_ns;
        if now >= self.mode.signs_of_life_ns {
            self.send_signs_of_life(now);
        }
        self.finish_endings(now);
        self.next_timer_ns()
    }

    /// Tell clients whose pings are stuck behind their own requests that this node is alive. A
    /// client gets one if two rounds in a row find its input paused, with no reply in between.
    fn send_signs_of_life(&mut self, now: u64) {
        let previous_round = self.mode.signs_of_life_round;
        let round = previous_round.wrapping_add(1);
        self.mode.signs_of_life_round = round;
        self.mode.signs_of_life_ns = now + self.limits.keepalive_s * SECOND / 2;
        for client in self.mode.queue.clients() {
            let Some(&handle) = self
                .clients
                .get(&client)
                .filter(|&&handle| self.part_bytes(handle) == 0)
            else {
                continue;
            };
            let served = &mut self.connections[handle].served;
            if !served.serves {
                continue;
            }
            let was_unanswered = served.unanswered_at == Some(previous_round);
            served.unanswered_at = Some(round);
            if was_unanswered {
                self.send(handle, &frames::sign_of_life());
            }
        }
    }
}
