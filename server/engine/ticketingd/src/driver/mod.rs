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
mod server;
mod start;

use ticketing_node::dispatcher::MemoryDispatcher;
use ticketing_table::table::MS;

use self::node::node_driver::NodeDriver;
use self::os::socket::Socket;
use self::os::source::Source;
use self::os::system::clock_ns;
pub use self::server::Server;
use crate::backend::Backend;
use crate::failure::Failure;

/// How long a leader that is stopping waits for another node to take over.
const TRANSFER_NS: u64 = 1500 * MS;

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
