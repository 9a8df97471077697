//! Refuses the requests that the table's own limits would admit, but for which the memory has no
//! room. A leader does this before it logs them, so its peers' tables never depend on its memory.

use ticketing_table::constants_gen::WAIT_MS_TRY;
use ticketing_table::counts::{Answer, Op};
use ticketing_table::slab::NONE;
use ticketing_table::weight::Load;
use ticketing_table::wire::{self, Command};

use super::{Serving, client_of};
use crate::cluster::turn_queue::TurnRun;
use crate::dispatcher::{Dispatcher, Limits};

impl Serving {
    /// Refuse sets with new keys for as long as too many keys are held. The table grants a waiting
    /// set even at its limit, so the driver calls this method regularly if memory is limited.
    pub fn check_held_keys(&mut self) {
        let table = &self.replica.table;
        self.has_too_many_keys =
            self.has_current_table() && table.held_keys as u64 > table.limits.held_keys();
    }

    /// Whether `refuse_overload` could refuse a request now.
    pub(super) fn may_refuse(&self, limits: &Limits) -> bool {
        self.has_too_many_keys
            || (self.has_current_table() && limits.load_of(&self.replica.table) != Load::Light)
    }

    /// Whether this node leads, and has applied all entries of earlier terms.
    pub(super) fn has_current_table(&self) -> bool {
        self.leading_term > 0 && self.leading_term == self.replica.term
    }
}

impl<S> Dispatcher<S, Serving> {
    /// Answer the requests that would add too much to the table, and remove them from `run`. A
    /// resent request adds nothing, so it always passes.
    pub(super) fn refuse_overload(&mut self, handle: u32, run: &mut TurnRun, now: u64) {
        if self.mode.has_too_many_keys {
            self.mode.check_held_keys();
        }
        if !self.mode.may_refuse(&self.limits) {
            return;
        }
        let has_too_many_keys = self.mode.has_too_many_keys;
        let load = self.limits.load_of(self.table());
        let connection = &mut self.connections[handle];
        let table = &mut self.mode.replica.table;
        let client = client_of(connection);
        let prefix = connection
            .identity
            .as_ref()
            .map_or(&[][..], |identity| identity.prefix());
        let refused = run.take_refused(|command: &Command, body: &[u8]| {
            let keys = || command.keys(body);
            let adds_key = || keys().any(|key| table.keys.find(key) == NONE);
            let would_wait = || {
                command.wait_ms() != WAIT_MS_TRY && keys().any(|key| table.keys.find(key) != NONE)
            };
            let is_resent = || {
                keys()
                    .next()
                    .is_some_and(|key| table.knows_request(client, command.request_id, key))
            };
            let adds_too_much = match (command.op, load) {
                (wire::ACQUIRE, Load::Heavy) => adds_key(),
                (wire::ACQUIRE_SET | wire::ACQUIRE_LIMITED, Load::Heavy) => !is_resent(),
                (wire::ACQUIRE_SET, Load::Crowded) if would_wait() => !is_resent(),
                (wire::ACQUIRE_SET, _) => has_too_many_keys && adds_key(),
                _ => false,
            };
            // The reply must not reveal whether another team's key is in use.
            adds_too_much && keys().all(|key| key.starts_with(prefix))
        });
        for command in &refused {
            let op = match command.op {
                wire::ACQUIRE => Op::Acquire,
                wire::ACQUIRE_SET => Op::AcquireSet,
                _ => Op::AcquireLimited,
            };
            table.counts.count(op, Answer::Overloaded);
            wire::reply(
                &mut connection.out,
                wire::OVERLOADED,
                command.request_id,
                &[],
            );
        }
        if !refused.is_empty() {
            let (resource, limit) = match load {
                Load::Crowded => ("waiters", table.waiters.len() as u64),
                _ => (
                    "held_keys",
                    table.limits.held_keys().min(table.held_keys as u64),
                ),
            };
            self.log_limit(resource, limit, now);
        }
    }
}
