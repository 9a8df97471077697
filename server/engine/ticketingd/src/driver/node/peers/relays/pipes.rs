//! Shares out a turn among a follower's open relays, and limits their buffers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mio::Registry;
use mio::event::Event;
use ticketing_node::cluster::relaying::host_of;
use ticketing_node::logger::{Level, Logger, Value};
use ticketing_table::deadlines::NEVER;
use ticketing_table::table::MS;

use super::super::Node;
use super::pipe::{CLIENT, Pipe};
use crate::driver::os::system::clock_ns;
use crate::settings::tls::explain;

/// The time per turn for relays, so that they never delay a heartbeat.
const TURN_NS: u64 = MS;
/// Input piles up in the kernel while a relay is blocked, so the buffers are then measured this
/// often.
const MEASURE_NS: u64 = 500 * MS;
/// The most memory that a byte may use on its way through TLS and the kernel.
const BUFFERED_PER_BYTE: u64 = 3;

#[derive(Default)]
pub struct Pipes {
    by_number: BTreeMap<u32, Pipe>,
    /// The numbers of the relays that may have something to copy.
    queue: VecDeque<u32>,
    /// Each relay's deadline and number.
    timers: BTreeSet<(u64, u32)>,
    /// An upper estimate of the buffers.
    buffered_bytes: u64,
    /// When blocked relays are looked for next.
    measure_ns: u64,
}

impl Pipes {
    pub fn contains(&self, number: u32) -> bool {
        self.by_number.contains_key(&number)
    }

    pub fn add(&mut self, number: u32, pipe: Pipe) {
        self.by_number.insert(number, pipe);
        self.offer(number);
    }

    fn offer(&mut self, number: u32) {
        let Some(pipe) = self.by_number.get_mut(&number) else {
            return;
        };
        if !pipe.is_queued {
            pipe.is_queued = true;
            self.queue.push_back(number);
        }
    }

    pub fn on_event(&mut self, number: u32, side: usize, event: &Event) {
        if let Some(pipe) = self.by_number.get_mut(&number) {
            pipe.ends[side].socket.on_event(event);
            self.offer(number);
        }
    }

    pub fn close_all(&mut self, node: &mut Node, now: u64) {
        while let Some(&number) = self.by_number.keys().next() {
            self.close(node, number, now);
        }
    }

    fn close(&mut self, node: &mut Node, number: u32, now: u64) {
        if let Some(pipe) = self.by_number.remove(&number) {
            self.timers.remove(&(pipe.timer_ns, number));
            node.serving
                .mode
                .redirects
                .relaying
                .end(host_of(&pipe.address), now);
        }
    }

    /// Copy some input through `buffer`, and close the relays that are over. Return when the next
    /// turn is due.
    pub fn turn(
        &mut self,
        node: &mut Node,
        log: &Logger,
        registry: &Registry,
        buffer: &mut [u8],
        now: u64,
    ) -> u64 {
        let until_ns = clock_ns() + TURN_NS;
        for _ in 0..self.queue.len() {
            let Some(number) = self.queue.pop_front() else {
                break;
            };
            self.pump(node, log, registry, number, buffer, now);
            if clock_ns() > until_ns {
                break;
            }
        }
        while let Some(&(_, number)) = self.timers.first().filter(|&&(due_ns, _)| due_ns <= now) {
            self.close(node, number, now);
        }
        if let Some(limit) = node.serving.limits.buffered_bytes {
            // The dispatcher leaves half of the limit to the relays.
            self.limit_buffers(node, log, limit / 2, now);
        }
        match self.timers.first() {
            _ if !self.queue.is_empty() => now,
            first => first.map_or(NEVER, |&(due_ns, _)| due_ns),
        }
    }

    fn pump(
        &mut self,
        node: &mut Node,
        log: &Logger,
        registry: &Registry,
        number: u32,
        buffer: &mut [u8],
        now: u64,
    ) {
        let Some(pipe) = self.by_number.get_mut(&number) else {
            return;
        };
        pipe.is_queued = false;
        match pipe.pump(buffer, now) {
            Ok(bytes) if !pipe.is_over() => self.buffered_bytes += BUFFERED_PER_BYTE * bytes as u64,
            result => {
                if let Err((CLIENT, error)) = result {
                    let fields = || vec![("peer", Value::text(&pipe.address))];
                    log.limited(now, Level::Warning, "tls_failed", &explain(&error), fields);
                }
                return self.close(node, number, now);
            }
        }
        pipe.await_writable(registry, number);
        if pipe.timer_ns != pipe.deadline_ns() {
            self.timers.remove(&(pipe.timer_ns, number));
            pipe.timer_ns = pipe.deadline_ns();
            self.timers.insert((pipe.timer_ns, number));
        }
        if pipe.has_input() {
            self.offer(number);
        }
    }

    /// Measure the buffers if they may exceed `limit`, and close the relays that use the most.
    fn limit_buffers(&mut self, node: &mut Node, log: &Logger, limit: u64, now: u64) {
        let mut is_due = self.buffered_bytes > limit;
        if now >= self.measure_ns {
            self.measure_ns = now + MEASURE_NS;
            is_due |= self.by_number.values().any(Pipe::is_blocked);
        }
        if !is_due {
            return;
        }
        let mut sizes = Vec::from_iter(
            self.by_number
                .iter()
                .map(|(&number, pipe)| (pipe.buffered_bytes(), number)),
        );
        sizes.sort_unstable();
        self.buffered_bytes = sizes.iter().map(|&(bytes, _)| bytes).sum();
        // Leaving a quarter free keeps the measurements rare, even while the buffers stay almost
        // full.
        while self.buffered_bytes > limit / 4 * 3 {
            let Some((bytes, number)) = sizes.pop() else {
                break;
            };
            let fields = || {
                vec![
                    ("resource", Value::text("buffered_bytes")),
                    ("limit", Value::plain(limit)),
                ]
            };
            log.limited(now, Level::Warning, "limit_reached", "", fields);
            self.buffered_bytes -= bytes;
            self.by_number
                .get_mut(&number)
                .into_iter()
                .flat_map(|pipe| &mut pipe.ends)
                .for_each(|end| end.socket.abandon());
            self.close(node, number, now);
        }
    }
}
