//! Estimates the cost of requests before they run, in keys processed.
//!
//! A small request can cause much work: one release may free 16 keys, each of which unblocks a set.
//! A leader uses these estimates to limit a log entry, and to divide it fairly among clients.
//! Unlike `Table::work`, they needn't match between replicas.

use crate::inspect::WORK_PER_INSPECT;
use crate::keys::KeyRefs;
use crate::slab::NONE;
use crate::table::Table;
use crate::wire::{self, Command, SET_KEYS_MAX};

/// The cost of adding a waiter, apart from the cost for each key of a set.
const JOIN_COST: usize = 3;

impl Table {
    /// Decide how many of a client's commands to accept, and return that number and their total
    /// cost. `budget` is the work that remains. The last accepted command may take the total over
    /// budget.
    pub fn fit_to_budget(
        &self,
        client: u64,
        commands: &[Command],
        data: &[u8],
        budget: usize,
    ) -> (usize, usize) {
        let mut count = 0;
        let mut cost = 0;
        for command in commands {
            count += 1;
            cost += self.cost(client, command, command.tail(data));
            if cost >= budget {
                break;
            }
        }
        (count, cost)
    }

    fn cost(&self, client: u64, command: &Command, tail: &[u8]) -> usize {
        match command.op {
            wire::ACQUIRE if command.wait_ms() != 0 && self.keys.find(tail) != NONE => JOIN_COST,
            wire::ACQUIRE_SET => JOIN_COST + usize::from(tail[0]),
            wire::ACQUIRE_LIMITED => JOIN_COST,
            wire::INSPECT => WORK_PER_INSPECT,
            wire::RELEASE => 1 + self.cost_of_release(tail),
            wire::RELEASE_KEYS => {
                1 + wire::keys(tail)
                    .next()
                    .map_or(0, |key| self.cost_of_release(key))
            }
            wire::CANCEL => {
                let cells = self
                    .waiters_of(client, command.operand)
                    .flat_map(|waiter| self.waiters[waiter].keys.cells());
                1 + cells.map(|&cell| 1 + self.cost_behind(cell)).sum::<usize>()
            }
            _ => 1,
        }
    }

    fn cost_of_release(&self, key: &[u8]) -> usize {
        let Some(ticket) = self.tickets.get(self.ticket_of(key)) else {
            return 0;
        };
        match &ticket.keys {
            &KeyRefs::One(cell) if self.keys[cell].queue == NONE => 0,
            keys => keys
                .cells()
                .iter()
                .map(|&cell| self.cost_of_next(cell))
                .sum(),
        }
    }

    /// Return the cost of releasing a key and granting it to its first waiter.
    fn cost_of_next(&self, cell: u32) -> usize {
        let first = self.waiters.get(self.first_waiter(cell));
        1 + first.map_or(0, |waiter| waiter.keys.cells().len())
    }

    /// Return the worst-case cost of granting a key to the next waiter when the first waiter leaves
    /// the queue.
    fn cost_behind(&self, cell: u32) -> usize {
        let cell = &self.keys[cell];
        let is_exclusive = cell.ticket != NONE && self.holders_with(cell.ticket).is_none();
        if is_exclusive || self.queues[cell.queue].attached() < 2 {
            0
        } else if self.waiting_sets > 0 {
            SET_KEYS_MAX
        } else {
            1
        }
    }
}
