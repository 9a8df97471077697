//! A running server's state, and the steps of a turn that memory mode and a node share.

use std::io::ErrorKind;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

use mio::{Events, Poll};
use ticketing_node::logger::Logger;
use ticketing_table::table::MS;
use ticketing_table::trim::TrimSchedule;

use super::clients::Clients;
use super::core::Core;
use super::http::admin::Admin;
use super::http::web::Web;
use super::os::listener::Listener;
use super::os::memory;
use super::os::socket::Socket;
use super::os::source::Source;
use super::os::system::{self, clock_ns};
use super::reloading::files::Update;
use super::reloading::reloader::Reloader;
use crate::failure::Failure;
use crate::settings::values::Address;

/// The longest sleep. The poll's clock stops while the machine is suspended, but ours doesn't.
pub(super) const TICK_NS: u64 = 500 * MS;
pub(super) const MINUTE_NS: u64 = 60_000 * MS;
/// The most that the time between two turns counts for in a client's timeout. The rest of a longer
/// gap is a stall: the process was stopped, or its machine was paused.
pub(super) const GAP_NS_MAX: u64 = 1500 * MS;
/// The reported loop lag is the worst of this many ticks.
pub(super) const LAG_SAMPLES: usize = 20;

pub struct Server<C> {
    pub core: C,
    pub log: Logger,
    pub(super) poll: Poll,
    pub(super) events: Events,
    pub(super) clients: Clients,
    pub peer_addresses: Vec<Address>,
    pub(super) web: Web,
    /// None if the admin port is closed.
    pub(super) admin: Option<Box<Admin>>,
    /// Asks the thread that watches the secret, access and TLS files to read them at once.
    pub(super) reload_requests: Sender<()>,
    /// What that thread has found.
    pub(super) file_updates: Receiver<Update>,
    /// Decides when to return freed memory to the system.
    pub(super) trims: TrimSchedule,
    /// Scratch space for reading from clients and peers.
    pub(super) buffer: Vec<u8>,
    /// When the next turn must begin even without an event.
    pub(super) due_ns: u64,
    /// When `tick` runs next.
    pub(super) tick_ns: u64,
    /// When `Dispatcher::end_minute` runs next.
    pub(super) minute_ends_ns: u64,
    /// If the next turn ends after this time, the server has stalled since then.
    pub(super) stalls_at_ns: u64,
    /// How late the recent ticks were.
    pub(super) lags_ns: [u64; LAG_SAMPLES],
}

pub(super) fn all_listeners<'a>(
    clients: &'a mut [Listener],
    web: &'a mut Web,
    admin: &'a mut Option<Box<Admin>>,
) -> impl Iterator<Item = &'a mut Listener> {
    clients
        .iter_mut()
        .chain(&mut web.listeners)
        .chain(admin.iter_mut().flat_map(|admin| &mut admin.listeners))
}

impl<C: Core> Server<C> {
    /// Return the addresses for clients, for HTTP and for administration.
    pub fn addresses(&self) -> [Vec<Address>; 3] {
        let admin = self
            .admin
            .as_ref()
            .map_or(&[][..], |admin| &admin.listeners);
        [&self.clients.listeners, &self.web.listeners, admin].map(|all| {
            all.iter()
                .map(|listener| listener.address.clone())
                .collect()
        })
    }

    pub fn has_connections(&self) -> bool {
        self.core.view().connections.len() > 0
    }

    /// Whether an operator has called `Drain`.
    pub fn is_stop_asked(&self) -> bool {
        self.web.is_stop_asked || self.admin.as_ref().is_some_and(|admin| admin.is_stop_asked)
    }

    pub fn has_admin_calls(&self) -> bool {
        self.admin.as_ref().is_some_and(|admin| admin.has_calls())
    }

    pub(super) fn drain_clients(&mut self) {
        self.clients.listeners.clear();
        self.core.dispatcher().drain(clock_ns());
        self.due_ns = 0;
    }

    pub(super) fn close_clients(&mut self) {
        self.clients.listeners.clear();
        let dispatcher = self.core.dispatcher();
        for handle in dispatcher
            .connections
            .iter()
            .map(|(handle, _)| handle)
            .collect::<Vec<_>>()
        {
            dispatcher.remove(handle);
        }
    }

    /// Have the secret, access and TLS files read again.
    pub fn reload(&self) {
        system::notify("RELOADING=1");
        _ = self.reload_requests.send(());
    }

    /// Wait until there is something to do, and note the events. Return the time, or None after a
    /// signal.
    pub(super) fn wait(&mut self) -> Result<Option<u64>, Failure> {
        let timeout = Duration::from_nanos(self.due_ns.saturating_sub(clock_ns()));
        match self.poll.poll(&mut self.events, Some(timeout)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(None),
            result => result?,
        }
        let now = clock_ns();
        self.take_events(now);
        if now >= self.tick_ns {
            self.tick(now);
        }
        Ok(Some(now))
    }

    /// Return how many bytes of requests were read. `busy` clients had input left from the last
    /// turn.
    pub(super) fn read_clients(&mut self, busy: usize, now: u64) -> usize {
        self.clients
            .read_handshakes(&mut self.core, &mut self.buffer, now);
        let bytes = self
            .clients
            .read_requests(&mut self.core, &mut self.buffer, busy, now);
        self.clients
            .accept(self.poll.registry(), &mut self.core, now);
        bytes
    }

    /// If the server has stalled, keep that out of the connections' timeouts, and return for how
    /// long.
    pub(super) fn discount_stall(&mut self, now: u64) -> Option<u64> {
        let stalled_at_ns = self.stalls_at_ns;
        self.stalls_at_ns = now + GAP_NS_MAX;
        let stall_ns = now.checked_sub(stalled_at_ns)?;
        self.core.dispatcher().discount_stall(stall_ns, now);
        self.web.discount_stall(stall_ns);
        if let Some(admin) = &mut self.admin {
            admin.discount_stall(stall_ns);
        }
        Some(stall_ns)
    }

    pub(super) fn write_clients(&mut self, now: u64) {
        while let Some(handle) = self.core.dispatcher().next_dirty() {
            self.clients
                .write(self.poll.registry(), &mut self.core, handle, now);
        }
    }

    /// Serve the HTTP ports, and decide when the next turn is due.
    pub(super) fn finish_turn(&mut self, now: u64) {
        self.limit_memory(now);
        self.due_ns = self
            .due_ns
            .min(self.web.turn(self.poll.registry(), &mut self.core, now));
        if let Some(admin) = &mut self.admin {
            let loop_lag_ns = self.web.process.loop_lag_ns;
            self.due_ns =
                self.due_ns
                    .min(admin.turn(self.poll.registry(), &mut self.core, loop_lag_ns, now));
        }
        if self.clients.queues.has_input()
            || self
                .clients
                .listeners
                .iter()
                .any(|listener| listener.is_ready)
        {
            self.due_ns = now;
        }
    }

    fn limit_memory(&mut self, now: u64) {
        if self.core.dispatcher().buffers_may_be_full() {
            for handle in self
                .core
                .dispatcher()
                .limit_buffers(Socket::buffered_bytes, now)
            {
                self.core.dispatcher().connections[handle].socket.abandon();
                self.due_ns = now;
            }
        }
        if self
            .trims
            .is_due(self.core.dispatcher().footprint_bytes(), now)
        {
            memory::trim();
        }
    }

    fn take_events(&mut self, now: u64) {
        let mut has_updates = false;
        for event in &self.events {
            match event.token().into() {
                Source::Client(handle)
                    if self.core.dispatcher().connections.get(handle).is_some() =>
                {
                    if self.core.dispatcher().connections[handle]
                        .socket
                        .on_event(event)
                    {
                        self.core.dispatcher().mark_dirty(handle);
                    }
                    self.clients.queues.offer(self.core.dispatcher(), handle);
                }
                Source::Client(_) => {}
                Source::Http(number) => self.web.on_event(number, event),
                Source::Admin(number) => {
                    if let Some(admin) = &mut self.admin {
                        admin.on_event(number, event);
                    }
                }
                // `read_peers` takes these.
                Source::Peer(_) | Source::Relay(..) => {}
                // There are few listeners, and trying one in vain is cheap.
                Source::Listener => {
                    all_listeners(&mut self.clients.listeners, &mut self.web, &mut self.admin)
                        .for_each(Listener::retry)
                }
                Source::Thread => has_updates = true,
            }
        }
        if !has_updates {
            return;
        }
        while let Ok(update) = self.file_updates.try_recv() {
            let Server {
                core,
                clients,
                web,
                admin,
                log,
                ..
            } = self;
            Reloader {
                core,
                clients,
                web,
                admin: admin.as_deref_mut(),
                log,
            }
            .use_update(update, now);
        }
    }

    fn tick(&mut self, now: u64) {
        if now >= self.minute_ends_ns {
            self.minute_ends_ns = now + MINUTE_NS;
            self.core.dispatcher().end_minute(now);
        }
        self.lags_ns.rotate_left(1);
        self.lags_ns[0] = now - self.tick_ns;
        self.tick_ns = now + TICK_NS;
        self.web.process.loop_lag_ns = self.lags_ns.into_iter().max().unwrap_or(0);
        // Input piles up in the kernel without any turn seeing it.
        self.core.dispatcher().expect_buffered(|socket| {
            if socket.may_have_input() {
                socket.buffered_bytes()
            } else {
                0
            }
        });
        // A listener that ran out of descriptors gets no new event for the connections that wait.
        all_listeners(&mut self.clients.listeners, &mut self.web, &mut self.admin)
            .for_each(Listener::retry);
    }
}
