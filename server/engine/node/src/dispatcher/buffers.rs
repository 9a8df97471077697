//! Caps the total of all connections' buffers. Measuring them takes a system call for each, so the
//! dispatcher keeps an upper estimate, and measures only when that reaches the limit.

use std::cmp::Reverse;

use ticketing_table::constants_gen::ERROR_SLOW_READER;

use super::{Connection, Dispatcher, Ending, LastFrame, Mode, State};
use crate::frames::Refusal;

/// The typical memory of a connection, with its socket.
const CONNECTION_BYTES: usize = 4096;
/// The cost of a connection covers an output buffer of this size.
const SMALL_BYTES: usize = 4096;
const FULL: &str = "the server's buffers are full, and this connection used the most";

#[derive(Default)]
pub(super) struct Buffers {
    /// The capacity of the output buffers of the connections whose sockets are full.
    pub blocked_bytes: usize,
    /// The total at the last measurement.
    measured_bytes: u64,
    /// The part of that total that was in `blocked_bytes`.
    measured_blocked_bytes: u64,
    /// The value of `Dispatcher::traffic` at the last measurement.
    traffic: u64,
    /// The sum of all that `expect_buffered` has added. It never falls.
    unread_bytes: u64,
}

impl Buffers {
    /// Bring a connection's part of `blocked_bytes` up to date.
    #[cold]
    pub fn recount<S>(&mut self, connection: &mut Connection<S>) {
        let bytes = if connection.is_blocked {
            connection.out.capacity()
        } else {
            0
        };
        self.blocked_bytes = self.blocked_bytes + bytes - connection.blocked_bytes;
        connection.blocked_bytes = bytes;
    }
}

impl<S, M: Mode> Dispatcher<S, M> {
    /// Return a rough measure of the memory in use, which falls when memory is freed.
    pub fn footprint_bytes(&self) -> usize {
        self.table().footprint_bytes()
            + self.connections.len() * CONNECTION_BYTES
            + self.buffers.blocked_bytes
    }

    /// Return a counter that rises at least as fast as the buffers outside `blocked_bytes`. A byte
    /// that was sent may still be in the kernel, and may have left twice its size in an output
    /// buffer.
    fn traffic(&self) -> u64 {
        3 * self.counters.sent_bytes
            + self.serial * CONNECTION_BYTES as u64
            + self.buffers.unread_bytes
    }

    /// Add what `unread_bytes` returns for each socket to the estimate.
    pub fn expect_buffered(&mut self, unread_bytes: impl Fn(&S) -> usize) {
        if self.limits.buffered_bytes.is_some() {
            let sockets = self
                .connections
                .iter()
                .map(|(_, connection)| unread_bytes(&connection.socket) as u64);
            self.buffers.unread_bytes += sockets.sum::<u64>();
        }
    }

    /// Return the limit on the connections' buffers. While a follower has relays, the other half is
    /// theirs.
    fn buffer_limit(&self) -> Option<u64> {
        self.limits.buffered_bytes.map(|limit| {
            if self.mode.relay_sockets() > 0 {
                limit / 2
            } else {
                limit
            }
        })
    }

    /// Whether the driver must call `limit_buffers`.
    pub fn buffers_may_be_full(&self) -> bool {
        self.buffer_limit().is_some_and(|limit| {
            let buffers = &self.buffers;
            let estimate = buffers.measured_bytes - buffers.measured_blocked_bytes
                + buffers.blocked_bytes as u64
                + (self.traffic() - buffers.traffic);
            // A total just below the limit must not be measured in every turn.
            estimate > limit.max(buffers.measured_bytes + limit / 8)
        })
    }

    /// Measure the buffers. If they exceed the limit, close the connections that use the most until
    /// three quarters are left, and return their handles. Their output is discarded, maybe inside a
    /// frame, so the driver must send nothing more. They are closed in the next turn.
    pub fn limit_buffers(&mut self, bytes_of_socket: impl Fn(&S) -> usize, now: u64) -> Vec<u32> {
        let Some(limit) = self.buffer_limit() else {
            return Vec::new();
        };
        let mut users: Vec<_> = self
            .connections
            .iter()
            .map(|(handle, _)| (0, handle))
            .collect();
        for (bytes, handle) in &mut users {
            let connection = &mut self.connections[*handle];
            if !connection.is_blocked && connection.out.capacity() > SMALL_BYTES {
                connection.out.shrink_to_fit();
            }
            // No other limit covers connections that are closing.
            let closing = if connection.is_closing() {
                CONNECTION_BYTES
            } else {
                0
            };
            *bytes =
                (connection.blocked_bytes + closing + bytes_of_socket(&connection.socket)) as u64;
        }
        let mut total = users.iter().map(|&(bytes, _)| bytes).sum::<u64>();
        let mut closed = Vec::new();
        if total > limit {
            self.log_limit("buffered_bytes", limit, now);
            users.sort_unstable_by_key(|&user| Reverse(user));
            for (bytes, handle) in users {
                if total <= limit / 4 * 3 {
                    break;
                }
                total -= bytes;
                self.evict(handle, now);
                closed.push(handle);
            }
        }
        self.buffers.measured_bytes = total;
        self.buffers.measured_blocked_bytes = self.buffers.blocked_bytes as u64;
        self.buffers.traffic = self.traffic();
        closed
    }

    fn evict(&mut self, handle: u32, now: u64) {
        if matches!(self.connections[handle].state, State::Lingering { .. }) {
            self.ending.push(Ending {
                handle,
                last_frame: LastFrame::Bytes(Vec::new()),
                lingers: false,
                reason_to_log: None,
            });
        }
        self.refuse(handle, Refusal::new(ERROR_SLOW_READER, FULL), now);
        let connection = &mut self.connections[handle];
        connection.out = Vec::new();
        connection.sent = 0;
        self.buffers.recount(connection);
    }
}
