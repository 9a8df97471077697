//! Accepts clients, reads their requests, and writes their replies.

mod pace;
mod queues;

use std::sync::Arc;

use mio::Registry;
use ticketing_node::dispatcher::State;
use ticketing_node::logger::{Level, Logger, Value};
use ticketing_table::table::MS;

use self::pace::Pace;
use self::queues::Queues;
use super::core::Core;
use super::node::peers::Arrival;
use super::os::listener::{Accepted, Listener};
use super::os::socket::Socket;
use super::os::source::Source;
use super::os::system::{self, clock_ns};
use crate::settings::tls::{Configs, explain};

const ACCEPTS_PER_TURN: usize = 64;
/// The input per turn that busy connections share. Each gets at least `SMALL_READ_BYTES`.
const SHARED_BYTES: usize = 65_536;
const SMALL_READ_BYTES: usize = 256;
/// After this much input, the remaining connections wait for the next turn.
const TURN_BYTES: usize = 2 * SHARED_BYTES;
/// The time per turn for handshakes, so that a crowd of them doesn't delay connected clients.
const HANDSHAKES_NS: u64 = MS;

pub struct Clients {
    pub listeners: Vec<Listener>,
    pub tls: Option<Arc<Configs>>,
    pub queues: Queues,
    pub pace: Pace,
    pub log: Logger,
}

impl Clients {
    pub fn accept(&mut self, registry: &Registry, core: &mut impl Core, now: u64) {
        for place in 0..self.listeners.len() {
            for _ in 0..ACCEPTS_PER_TURN {
                let is_unix = self.listeners[place].address.is_unix();
                let problem = match self.listeners[place].accept() {
                    Ok(None) => break,
                    Ok(Some(accepted)) if accepted.fits => {
                        let unrelayed = match core.node() {
                            Some(node) if !is_unix => node.relay(accepted, now),
                            _ => Some(accepted),
                        };
                        if let Some(accepted) = unrelayed {
                            self.open(registry, core, accepted, is_unix, now);
                        }
                        continue;
                    }
                    Ok(Some(_)) => {
                        "a client was refused, because the server needs its remaining open \
                         files; raise LimitNOFILE (ulimit -n)"
                            .into()
                    }
                    Err(error) => format!(
                        "no client can be accepted: {}",
                        ticketing_node::explain(&error)
                    ),
                };
                let fields = || vec![("resource", Value::text("files"))];
                self.log
                    .limited(now, Level::Warning, "limit_reached", &problem, fields);
            }
        }
    }

    fn open(
        &mut self,
        registry: &Registry,
        core: &mut impl Core,
        accepted: Accepted,
        is_unix: bool,
        now: u64,
    ) {
        let (transport, tls) = match &self.tls {
            _ if is_unix => ("unix", None),
            Some(configs) => ("tls", Some(configs.clone())),
            None => ("tcp", None),
        };
        let dispatcher = core.dispatcher();
        let handle = dispatcher.open(
            Socket::new(accepted.stream, tls),
            accepted.peer,
            transport,
            system::random(),
            now,
        );
        dispatcher.connections[handle]
            .socket
            .register(registry, Source::Client(handle).into());
    }

    /// Greet a connection that the relays have handed over.
    pub fn adopt(&mut self, registry: &Registry, core: &mut impl Core, arrival: Arrival, now: u64) {
        match arrival {
            Arrival::Unrelayed(accepted) => self.open(registry, core, accepted, false, now),
            Arrival::Relayed(socket, address) => {
                let dispatcher = core.dispatcher();
                let transport = self.tls.as_ref().map_or("tcp", |_| "tls");
                let handle = dispatcher.open(socket, address, transport, system::random(), now);
                dispatcher.connections[handle].is_relayed = true;
                dispatcher.connections[handle]
                    .socket
                    .reregister(registry, Source::Client(handle).into());
            }
        }
    }

    /// Read from each queued client once, and return the number of bytes. `busy` clients share
    /// `SHARED_BYTES`.
    pub fn read_requests(
        &mut self,
        core: &mut impl Core,
        buffer: &mut [u8],
        busy: usize,
        now: u64,
    ) -> usize {
        let most_bytes = (SHARED_BYTES / busy.max(1)).clamp(SMALL_READ_BYTES, self.pace.part_bytes);
        let mut total = 0;
        for _ in 0..self.queues.clients.len() {
            let Some(handle) = self.queues.clients.pop_front() else {
                break;
            };
            total += self.read(core, buffer, handle, most_bytes, now);
            if total >= TURN_BYTES {
                break;
            }
        }
        total
    }

    pub fn read_handshakes(&mut self, core: &mut impl Core, buffer: &mut [u8], now: u64) {
        for _ in 0..self.queues.handshakes.len() {
            let Some(handle) = self.queues.handshakes.pop_front() else {
                break;
            };
            self.read(core, buffer, handle, SMALL_READ_BYTES, now);
            if clock_ns() > now + HANDSHAKES_NS {
                break;
            }
        }
        // Each turn has at least one signature, so that slow handshakes can't keep new ones out.
        while let Some((_, handle)) = self.queues.unsigned.pop_last() {
            core.dispatcher().connections[handle].socket.is_queued = true;
            self.read(core, buffer, handle, SMALL_READ_BYTES, now);
            if clock_ns() > now + HANDSHAKES_NS {
                break;
            }
        }
    }

    /// Pass up to `most_bytes` bytes from a queued connection to the dispatcher, and return their
    /// number.
    fn read(
        &mut self,
        core: &mut impl Core,
        buffer: &mut [u8],
        handle: u32,
        most_bytes: usize,
        now: u64,
    ) -> usize {
        // The connection may have been closed or paused since it joined the queue.
        if !core
            .dispatcher()
            .connections
            .get(handle)
            .is_some_and(|connection| connection.socket.is_queued)
        {
            return 0;
        }
        let most_bytes = most_bytes.min(core.dispatcher().part_bytes(handle));
        if most_bytes == 0 {
            self.queues.parked.push(handle);
            return 0;
        }
        let connection = &mut core.dispatcher().connections[handle];
        connection.socket.is_queued = false;
        if connection.state == State::Paused {
            return 0;
        }
        let socket = &mut connection.socket;
        let was_in_tls_handshake = socket.is_in_tls_handshake();
        let result = socket.read(&mut buffer[..most_bytes]);
        let has_ended = socket.has_ended;
        let is_in_tls_handshake = socket.is_in_tls_handshake();
        let wants_write = socket.wants_write();
        let is_unfinished = has_ended && is_in_tls_handshake && socket.has_spoken();
        let bytes = *result.as_ref().unwrap_or(&0);
        if was_in_tls_handshake && !is_in_tls_handshake {
            core.dispatcher().await_hello(handle, now);
        }
        if bytes > 0 {
            core.feed(handle, &buffer[..bytes], now);
        }
        match result {
            Err(error) => core.dispatcher().tls_failed(handle, &explain(&error), now),
            Ok(_) if is_unfinished => {
                core.dispatcher()
                    .tls_failed(handle, "the handshake was not finished", now)
            }
            Ok(_) if has_ended => core.dispatcher().eof(handle, now),
            Ok(_) if wants_write => core.dispatcher().mark_dirty(handle),
            Ok(_) => {}
        }
        self.queues.offer(core.dispatcher(), handle);
        bytes
    }

    pub fn write(&mut self, registry: &Registry, core: &mut impl Core, handle: u32, now: u64) {
        let (socket, output) = core.dispatcher().connections[handle].output();
        let (bytes, is_full) = socket.write(output);
        socket.await_writable(registry, Source::Client(handle).into(), is_full);
        core.dispatcher().wrote(handle, bytes, is_full, now);
        let connection = &mut core.dispatcher().connections[handle];
        let has_said_all = matches!(connection.state, State::Lingering { .. }) && !is_full;
        if has_said_all {
            connection.socket.end_writing();
        }
        if connection.state == State::Closed || (has_said_all && connection.socket.has_ended) {
            self.queues.unsigned.remove(&(connection.number, handle));
            core.dispatcher().remove(handle);
        } else {
            self.queues.offer(core.dispatcher(), handle);
        }
    }
}
