//! Accepts clients, and passes each to the dispatcher or to a relay.

use ticketing_node::logger::{Level, Value};

use crate::driver::core::Core;
use crate::driver::node::peers::Arrival;
use crate::driver::os::listener::Accepted;
use crate::driver::os::socket::Socket;
use crate::driver::os::source::Source;
use crate::driver::os::system;
use crate::driver::Server;

const ACCEPTS_PER_TURN: usize = 64;

impl<C: Core> Server<C> {
    pub(crate) fn accept(&mut self, now: u64) {
        for place in 0..self.listeners.len() {
            for _ in 0..ACCEPTS_PER_TURN {
                let is_unix = self.listeners[place].address.is_unix();
                let problem = match self.listeners[place].accept() {
                    Ok(None) => break,
                    Ok(Some(accepted)) if accepted.fits => {
                        if let Some(accepted) = if is_unix { Some(accepted) } else { self.core.relay(accepted, now) } {
                            self.open(accepted, is_unix, now);
                        }
                        continue;
                    }
                    Ok(Some(_)) => "a client was refused, because the server needs its remaining open files; raise \
                                    LimitNOFILE (ulimit -n)"
                        .into(),
                    Err(error) => format!("no client can be accepted: {}", ticketing_node::explain(&error)),
                };
                let fields = || vec![("resource", Value::text("files"))];
                self.log.limited(now, Level::Warning, "limit_reached", &problem, fields);
            }
        }
    }

    fn open(&mut self, accepted: Accepted, is_unix: bool, now: u64) {
        let (transport, tls) = match &self.tls {
            _ if is_unix => ("unix", None),
            Some(configs) => ("tls", Some(configs.clone())),
            None => ("tcp", None),
        };
        let dispatcher = self.core.dispatcher();
        let handle =
            dispatcher.open(Socket::new(accepted.stream, tls), accepted.peer, transport, system::random(), now);
        dispatcher.connections[handle].socket.register(self.poll.registry(), Source::Client(handle).into());
    }

    /// Do the relays' part of a turn, and greet the connections that they hand over.
    pub(crate) fn serve_relays(&mut self, now: u64) {
        self.due_ns = self.due_ns.min(self.core.serve_relays(self.tls.as_ref(), &mut self.buffer, now));
        while let Some(arrival) = self.core.peers_mut().and_then(|peers| peers.relays.arrivals.pop()) {
            self.due_ns = now;
            match arrival {
                Arrival::Unrelayed(accepted) => self.open(accepted, false, now),
                Arrival::Relayed(socket, address) => {
                    let (dispatcher, transport) = (self.core.dispatcher(), self.tls.as_ref().map_or("tcp", |_| "tls"));
                    let handle = dispatcher.open(socket, address, transport, system::random(), now);
                    dispatcher.connections[handle].is_relayed = true;
                    dispatcher.connections[handle]
                        .socket
                        .reregister(self.poll.registry(), Source::Client(handle).into());
                }
            }
        }
    }

    /// Close this follower's relays in the next turn.
    pub(crate) fn close_relays(&mut self) {
        self.core.peers_mut().into_iter().for_each(|peers| peers.relays.must_close = true);
    }

    /// End the connections that followers have relayed to this leader.
    pub(crate) fn end_relayed(&mut self, now: u64) {
        let dispatcher = self.core.dispatcher();
        let relayed = dispatcher.connections.iter().filter(|(_, connection)| connection.is_relayed);
        for handle in Vec::from_iter(relayed.map(|(handle, _)| handle)) {
            dispatcher.eof(handle, now);
        }
    }
}
