//! The event loop. In each turn, it reads a bounded share from each connection that has input, runs
//! the dispatcher once, and writes once to each connection that has output.
//!
//! Throughout the driver, `now` and all deadlines in nanoseconds are readings of `clock_ns`.
//!
//! A node checks its leader lease against one reading per turn, taken after the reads and before
//! the writes. So the lease decides whether a reply is *made*, not when it leaves: a stall or a
//! full socket can delay it, just as the network can. A late grant is still committed, but its own
//! lease may have ended, which is what fencing tokens guard against.

mod clients;
pub mod core;
mod http;
pub mod node;
pub mod os;
mod reloading;

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

use mio::{Events, Interest, Poll, Waker};
use ticketing_node::dispatcher::{Dispatcher, MemoryDispatcher, PART_BYTES};
use ticketing_node::logger::Logger;
use ticketing_table::table::MS;
use ticketing_table::trim::TrimSchedule;

use self::clients::Clients;
use self::core::Core;
use self::http::admin::Admin;
use self::http::console;
use self::http::web::Web;
use self::node::node_driver::NodeDriver;
use self::os::listener::Listener;
use self::os::memory;
use self::os::socket::Socket;
use self::os::source::Source;
use self::os::system::{self, clock_ns};
use self::reloading::files::{self, Update, Watcher};
use self::reloading::reloader::Reloader;
use crate::backend::Backend;
use crate::failure::Failure;
use crate::settings::Settings;
use crate::settings::tls::{Tls, TlsFiles};
use crate::settings::values::Address;

/// The longest sleep. The poll's clock stops while the machine is suspended, but ours doesn't.
const TICK_NS: u64 = 500 * MS;
const MINUTE_NS: u64 = 60_000 * MS;
/// The most that the time between two turns counts for in a client's timeout. The rest of a longer
/// gap is a stall: the process was stopped, or its machine was paused.
const GAP_NS_MAX: u64 = 1500 * MS;
/// How long a leader that is stopping waits for another node to take over.
const TRANSFER_NS: u64 = 1500 * MS;
/// The reported loop lag is the worst of this many ticks.
const LAG_SAMPLES: usize = 20;
const EVENTS_MAX: usize = 1024;

pub struct Server<C> {
    pub core: C,
    pub log: Logger,
    poll: Poll,
    events: Events,
    clients: Clients,
    pub peer_addresses: Vec<Address>,
    web: Web,
    /// None if the admin port is closed.
    admin: Option<Box<Admin>>,
    /// Asks the thread that watches the secret, access and TLS files to read them at once.
    reload_requests: Sender<()>,
    /// What that thread has found.
    file_updates: Receiver<Update>,
    /// Decides when to return freed memory to the system.
    trims: TrimSchedule,
    /// Scratch space for reading from clients and peers.
    buffer: Vec<u8>,
    /// When the next turn must begin even without an event.
    due_ns: u64,
    /// When `tick` runs next.
    tick_ns: u64,
    /// When `Dispatcher::end_minute` runs next.
    minute_ends_ns: u64,
    /// If the next turn ends after this time, the server has stalled since then.
    stalls_at_ns: u64,
    /// How late the recent ticks were.
    lags_ns: [u64; LAG_SAMPLES],
}

fn all_listeners<'a>(
    clients: &'a mut [Listener],
    web: &'a mut Web,
    admin: &'a mut Option<Box<Admin>>,
) -> impl Iterator<Item = &'a mut Listener> {
    clients
        .iter_mut()
        .chain(&mut web.listeners)
        .chain(admin.iter_mut().flat_map(|admin| &mut admin.listeners))
}

/// What a cluster node needs to meet the others.
struct PeerPort {
    listeners: Vec<Listener>,
    tls: Option<Tls>,
}

/// The steps that differ between memory mode and a node. A server is one or the other from its
/// start.
pub trait EventLoop {
    /// Wait until there is something to do or a signal arrives, and do one turn.
    fn turn(&mut self) -> Result<(), Failure>;

    /// Hand over any leadership, stop accepting connections, and ask all clients to leave in the
    /// next turn.
    fn drain(&mut self) -> Result<(), Failure>;

    /// Close all connections without sending anything more, and finish the queued writes.
    fn close(&mut self);
}

impl Server<MemoryDispatcher<Socket>> {
    pub fn in_memory(settings: &Settings, log: Logger) -> Result<Self, Failure> {
        let secrets = settings.access.secrets.clone();
        let core = |_| {
            let mut dispatcher = Dispatcher::new(
                settings.limits,
                secrets,
                log.clone(),
                system::unix_ms(),
                clock_ns(),
            );
            dispatcher.expect_long_holds(settings.long_held_keys.clone());
            Ok(dispatcher)
        };
        // `--check` starts no node, and only tries the port for peers.
        let (server, _) = Server::start(settings, log.clone(), core)?;
        Ok(server)
    }
}

impl EventLoop for Server<MemoryDispatcher<Socket>> {
    fn turn(&mut self) -> Result<(), Failure> {
        let busy = self.clients.queues.clients.len();
        let Some(now) = self.wait()? else {
            return Ok(());
        };
        let bytes = self.read_clients(busy, now);
        // A ticket's lease must not begin before its request was read.
        let now = clock_ns();
        self.discount_stall(now);
        self.due_ns = self.core.end_turn(now).min(self.tick_ns);
        self.clients.pace.measured(bytes, clock_ns() - now);
        self.write_clients(now);
        self.finish_turn(now);
        Ok(())
    }

    fn drain(&mut self) -> Result<(), Failure> {
        self.drain_clients();
        Ok(())
    }

    fn close(&mut self) {
        self.close_clients();
    }
}

impl Server<NodeDriver> {
    pub fn on_disk(settings: &Settings, path: &Path, log: Logger) -> Result<Self, Failure> {
        let (mut server, port) = Server::start(settings, log.clone(), |waker| {
            NodeDriver::open(settings, path, log, waker)
        })?;
        if let Some(cluster) = &settings.cluster {
            let peers = server.core.start_peers(
                cluster,
                port.listeners,
                server.poll.registry().try_clone()?,
            )?;
            if let Some(tls) = &port.tls {
                peers.use_tls(tls);
            }
            let listening = server
                .web
                .listeners
                .iter()
                .map(|listener| &listener.address)
                .filter(|_| settings.status.has_console);
            peers.own_console = console::announced(listening, cluster);
            peers.protection = cluster.protection(&settings.access.secrets, settings.tls.as_ref());
        }
        Ok(server)
    }

    fn read_peers(&mut self) {
        let Some(peers) = self.core.peers_mut() else {
            return;
        };
        for event in &self.events {
            match event.token().into() {
                Source::Peer(number) => peers.on_event(number, event),
                Source::Relay(number, side) => peers.relays.on_event(number, side, event),
                _ => {}
            }
        }
        self.core.read_peers(&mut self.buffer);
    }

    fn serve_relays(&mut self, now: u64) {
        self.due_ns = self.due_ns.min(self.core.serve_relays(
            self.clients.tls.as_ref(),
            &mut self.buffer,
            now,
        ));
        while let Some(peers) = self.core.peers_mut()
            && let Some(arrival) = peers.relays.arrivals.pop()
        {
            self.due_ns = now;
            self.clients
                .adopt(self.poll.registry(), &mut self.core, arrival, now);
        }
    }

    /// If this node leads a cluster, transfer the leadership, and wait a moment for the next
    /// leader.
    fn hand_over(&mut self) -> Result<(), Failure> {
        if self.core.begin_hand_over() {
            let until_ns = clock_ns() + TRANSFER_NS;
            self.due_ns = 0;
            while clock_ns() < until_ns && !self.core.has_handed_over() {
                self.due_ns = self.due_ns.min(until_ns);
                self.turn()?;
            }
        }
        Ok(())
    }
}

impl EventLoop for Server<NodeDriver> {
    fn turn(&mut self) -> Result<(), Failure> {
        let busy = self.clients.queues.clients.len();
        let Some(now) = self.wait()? else {
            return Ok(());
        };
        self.read_peers();
        self.read_clients(busy, now);
        // A ticket's lease must not begin before its request was read.
        let now = clock_ns();
        let stall_ns = self.discount_stall(now);
        if let (Some(stall_ns), Some(peers)) = (stall_ns, self.core.peers_mut()) {
            peers.discount_stall(stall_ns);
        }
        self.due_ns = self.core.end_turn(now)?.min(self.tick_ns);
        // A node's requests wait in a queue that has a work budget of its own.
        self.clients.queues.unpark(self.core.dispatcher());
        self.write_clients(now);
        self.serve_relays(now);
        self.finish_turn(now);
        Ok(())
    }

    fn drain(&mut self) -> Result<(), Failure> {
        self.hand_over()?;
        if let Some(peers) = self.core.peers_mut() {
            peers.relays.must_close = true;
        }
        self.drain_clients();
        Ok(())
    }

    fn close(&mut self) {
        self.close_clients();
        self.core.close();
    }
}

impl<C: Core> Server<C> {
    /// Load the TLS files, create the core, and listen on all addresses.
    fn start(
        settings: &Settings,
        log: Logger,
        core: impl FnOnce(Arc<Waker>) -> Result<C, Failure>,
    ) -> Result<(Self, PeerPort), Failure> {
        let mut pems = Vec::new();
        let mut expiries = Vec::new();
        let mut load = |name, files: &Option<TlsFiles>| -> Result<_, Failure> {
            let Some(files) = files else { return Ok(None) };
            let read = files.read()?;
            let mut tls = files.load(&read)?;
            pems.push((name, files.clone(), read));
            expiries.append(&mut tls.expiries);
            Ok(Some(tls))
        };
        let tls = load(files::TLS, &settings.tls)?.map(|tls| tls.configs);
        let admin_tls = load(files::ADMIN_TLS, &settings.admin.tls)?.map(|tls| tls.configs);
        let peer_tls = settings
            .cluster
            .as_ref()
            .map_or(Ok(None), |cluster| load(files::PEER_TLS, &cluster.tls))?;
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), Source::Thread.into())?);
        let mut core = core(waker.clone())?;
        core.dispatcher().has_input = Socket::has_input;
        let peer_listen = settings
            .cluster
            .as_ref()
            .map_or(&[][..], |cluster| &cluster.peer_listen);
        let peer_listeners = Listener::bind_published("--peer-listen", peer_listen)?;
        let peer_addresses = peer_listeners
            .iter()
            .map(|listener| listener.address.clone())
            .collect();
        let bind = if settings.cluster.is_some() {
            Listener::bind_published
        } else {
            Listener::bind_all
        };
        let mut listeners = bind("--listen", &settings.listen)?;
        let mut web = Web::new(settings, &core, log.clone());
        web.listeners = Listener::bind_all("--http-listen", &settings.http_listen)?;
        web.process.expiries = expiries;
        let admin = (!settings.admin.listen.is_empty())
            .then(|| Admin::listen(&settings.admin, admin_tls, log.clone()));
        let mut admin = admin.transpose()?.map(Box::new);
        for listener in all_listeners(&mut listeners, &mut web, &mut admin) {
            poll.registry().register(
                listener.source(),
                Source::Listener.into(),
                Interest::READABLE,
            )?;
        }
        let watcher = Watcher::new(settings.access.clone(), settings.privileged_files(), pems);
        web.process.failing = watcher.files().map(|file| (file, false)).collect();
        let now = clock_ns();
        let (reload_requests, file_updates) = watcher.start(move || _ = waker.wake())?;
        let server = Server {
            core,
            clients: Clients {
                listeners,
                tls,
                queues: Default::default(),
                pace: Default::default(),
                log: log.clone(),
            },
            log,
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            peer_addresses,
            web,
            admin,
            reload_requests,
            file_updates,
            trims: TrimSchedule::default(),
            buffer: vec![0; PART_BYTES],
            due_ns: now,
            tick_ns: now + TICK_NS,
            minute_ends_ns: now + MINUTE_NS,
            stalls_at_ns: now + GAP_NS_MAX,
            lags_ns: [0; LAG_SAMPLES],
        };
        Ok((
            server,
            PeerPort {
                listeners: peer_listeners,
                tls: peer_tls,
            },
        ))
    }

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

    fn drain_clients(&mut self) {
        self.clients.listeners.clear();
        self.core.dispatcher().drain(clock_ns());
        self.due_ns = 0;
    }

    fn close_clients(&mut self) {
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
    fn wait(&mut self) -> Result<Option<u64>, Failure> {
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
    fn read_clients(&mut self, busy: usize, now: u64) -> usize {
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
    fn discount_stall(&mut self, now: u64) -> Option<u64> {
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

    fn write_clients(&mut self, now: u64) {
        while let Some(handle) = self.core.dispatcher().next_dirty() {
            self.clients
                .write(self.poll.registry(), &mut self.core, handle, now);
        }
    }

    /// Serve the HTTP ports, and decide when the next turn is due.
    fn finish_turn(&mut self, now: u64) {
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
