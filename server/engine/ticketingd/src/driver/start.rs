//! Starts a server: loads its TLS files, creates its core, and listens on its addresses.

use std::path::Path;
use std::sync::Arc;

use mio::{Events, Interest, Poll, Waker};
use ticketing_node::dispatcher::{Dispatcher, MemoryDispatcher, PART_BYTES};
use ticketing_node::logger::Logger;
use ticketing_table::trim::TrimSchedule;

use super::clients::Clients;
use super::core::Core;
use super::http::admin::Admin;
use super::http::console;
use super::http::web::Web;
use super::node::node_driver::NodeDriver;
use super::os::listener::Listener;
use super::os::socket::Socket;
use super::os::source::Source;
use super::os::system::{self, clock_ns};
use super::reloading::files::{self, Watcher};
use super::server::{GAP_NS_MAX, LAG_SAMPLES, MINUTE_NS, Server, TICK_NS, all_listeners};
use crate::failure::Failure;
use crate::settings::Settings;
use crate::settings::tls::{Tls, TlsFiles};

const EVENTS_MAX: usize = 1024;

/// What a cluster node needs to meet the others.
struct PeerPort {
    listeners: Vec<Listener>,
    tls: Option<Tls>,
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
}
