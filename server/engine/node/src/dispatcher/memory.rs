//! Memory mode, in which each turn's requests go straight to the lock table.

use std::mem::take;

use ticketing_table::batch::{self, Batch};
use ticketing_table::counts::Event;
use ticketing_table::patterns::KeyPatterns;
use ticketing_table::table::Table;
use ticketing_table::weight::Load;

use super::{Connection, Dispatcher, Limits, Mode, PART_BYTES, Secret};
use crate::frames::{self, Authority, Refusal};
use crate::logger::Logger;

/// Takes the place of `PART_BYTES` while a set waits, because one request can then cause much more
/// work.
const PART_BYTES_OF_SETS: usize = 1024;
/// Each millisecond of the wall clock is worth about a million tokens.
const TOKEN_BITS_PER_MS: u32 = 20;

pub type MemoryDispatcher<S> = Dispatcher<S, Memory>;

/// The state that only a `MemoryDispatcher` has.
pub struct Memory {
    table: Table,
    /// What the table will apply at the end of this turn.
    batch: Batch,
}

impl Mode for Memory {
    fn table(&self) -> &Table {
        &self.table
    }

    fn table_time(&self, now: u64) -> u64 {
        now
    }

    fn end_minute(&mut self, now: u64) -> Vec<Event> {
        self.table.end_minute(now);
        take(&mut self.table.counts.events)
    }

    fn part_bytes<S>(&self, _: &Connection<S>, _: &Limits) -> usize {
        if self.table.waiting_sets > 0 {
            PART_BYTES_OF_SETS
        } else {
            PART_BYTES
        }
    }

    fn connected<S>(dispatcher: &mut Dispatcher<S, Self>, handle: u32, _: u64) {
        let connection = &dispatcher.connections[handle];
        let identity = connection.identity.as_ref().expect("a welcomed client");
        let label = identity.label.as_bytes();
        let prefix = identity.prefix();
        dispatcher
            .mode
            .batch
            .connect(connection.number, identity.client, label, prefix)
            .expect("a valid run");
    }

    fn receive<S>(dispatcher: &mut Dispatcher<S, Self>, handle: u32, data: &[u8], now: u64) {
        let connection = &mut dispatcher.connections[handle];
        let batch = &mut dispatcher.mode.batch;
        let out_before = connection.out.len();
        let runs_before = batch.runs.len();
        let may_share = connection.may_share();
        let is_valid = batch.feed(
            connection.number,
            may_share,
            data,
            &mut connection.rest,
            &mut connection.out,
        );
        if !is_valid {
            let refusal = frames::explain(&connection.rest, may_share);
            dispatcher.refuse(handle, refusal, now);
        } else if connection.out.len() > out_before {
            if batch.runs.len() == runs_before {
                // A client that only pings is idle, and needs no large buffer.
                connection.out.shrink_to_fit();
            }
            dispatcher.mark_dirty(handle);
        }
    }

    fn disconnected<S>(&mut self, connection: &Connection<S>) {
        self.batch
            .push(connection.number, batch::DETACH, &[])
            .expect("a valid run");
    }

    fn force_release(&mut self, key: &[u8], token: u64) -> bool {
        self.batch
            .push(0, batch::FORCED, &[&token.to_be_bytes(), key])
            .is_ok()
    }
}

impl<S> MemoryDispatcher<S> {
    /// The wall clock `unix_ms` puts all tokens above those of earlier runs.
    pub fn new(limits: Limits, secrets: Vec<Secret>, log: Logger, unix_ms: u64, now: u64) -> Self {
        let mut table = Table::new(
            (unix_ms << TOKEN_BITS_PER_MS).saturating_sub(1),
            limits.of_table(),
        );
        table.configure(limits.of_table(), now);
        table.report_slow_holds(limits.slow_hold_ms);
        Dispatcher::with_mode(
            Memory {
                table,
                batch: Batch::default(),
            },
            Authority::STANDALONE,
            limits,
            secrets,
            log,
        )
    }

    /// See `Table::expect_long_holds`.
    pub fn expect_long_holds(&mut self, keys: KeyPatterns) {
        self.mode.table.expect_long_holds(keys);
    }

    /// Run the timers and this turn's requests. Return when the next turn is due, or `NEVER`.
    pub fn end_turn(&mut self, now: u64) -> u64 {
        self.run_timers(now);
        loop {
            let Memory { table, batch } = &mut self.mode;
            table.apply(batch, table.term, now);
            batch.clear();
            for (number, frame) in take(&mut table.refused) {
                self.refuse(number as u32, Refusal::of_frame(&frame), now);
            }
            // A refusal adds the end of its connection to the batch.
            if self.mode.batch.runs.is_empty() {
                break;
            }
        }
        self.limit_waiters();
        self.limit_weight();
        self.deliver_replies(|_| ());
        self.mode.table.forget_replies();
        for event in take(&mut self.mode.table.counts.events) {
            self.log_table_event(event, now);
        }
        self.finish_endings(now);
        self.mode.table.wake_at().min(self.next_timer_ns())
    }

    /// Under a cap on memory, admit only what the table's load has room for.
    fn limit_weight(&mut self) {
        if self.limits.weight.is_some() {
            let table = &mut self.mode.table;
            let mut limits = self.limits;
            let load = limits.load_of(table);
            table.admits_waiting_sets = load == Load::Light;
            if load == Load::Heavy {
                limits.held_keys = limits.held_keys.min(table.held_keys as u64);
            }
            table.limits = limits.of_table();
        }
    }

    /// With `--max-memory`, count each key that is held above its limit as a waiter. A waiter is
    /// granted its keys even at that limit, so a client could otherwise hold any number by waiting
    /// for them.
    fn limit_waiters(&mut self) {
        if self.limits.buffered_bytes.is_some() {
            let table = &mut self.mode.table;
            let excess = (table.held_keys as u64).saturating_sub(self.limits.held_keys);
            table.limits = Limits {
                waiters: self.limits.waiters.saturating_sub(excess),
                ..self.limits
            }
            .of_table();
        }
    }
}
