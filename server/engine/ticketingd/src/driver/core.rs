//! What the event loop drives: a dispatcher in memory mode, or a node with a data directory.

use std::io;
use std::sync::Arc;

use mio::Registry;
use ticketing_node::dispatcher::{Dispatcher, MemoryDispatcher};

use super::node::peers::Peers;
use super::os::listener::{Accepted, Listener};
use super::os::socket::Socket;
use crate::backend::Backend;
use crate::failure::Failure;
use crate::settings::cluster::ClusterSettings;
use crate::settings::tls::Configs;

/// The default methods describe memory mode.
pub trait Core: Backend<Socket = Socket> {
    /// Whether requests wait in a queue that has a work budget of its own.
    const QUEUES_REQUESTS: bool = false;

    fn feed(&mut self, handle: u32, data: &[u8], now: u64);

    /// Return when the next turn is due, or `NEVER`. After an error, nothing more may be sent to clients.
    fn end_turn(&mut self, now: u64) -> Result<u64, Failure>;

    /// Whether the data directory had no log at the start.
    fn has_new_directory(&self) -> bool {
        false
    }

    /// Whether the log from before the start has yet to be applied, and that needs no peers.
    fn is_replaying(&self) -> bool {
        false
    }

    /// Accept the other nodes on the listeners, and dial them from the next turn on.
    fn start_peers(&mut self, _: &ClusterSettings, _: Vec<Listener>, _: Registry) -> io::Result<()> {
        Ok(())
    }

    fn peers_mut(&mut self) -> Option<&mut Peers> {
        None
    }

    /// Pass what the peers have sent to the node, through the buffer.
    fn read_peers(&mut self, _buffer: &mut [u8]) {}

    /// Start relaying a new TCP connection, or give it back if the server should greet it.
    fn relay(&mut self, client: Accepted, _now: u64) -> Option<Accepted> {
        Some(client)
    }

    /// Do the relays' part of a turn through the buffer, and return when the next turn is due.
    fn serve_relays(&mut self, _client_tls: Option<&Arc<Configs>>, _buffer: &mut [u8], _now: u64) -> u64 {
        u64::MAX
    }

    /// Stop being ready, and begin to transfer the leadership. Return whether a transfer has begun.
    fn begin_hand_over(&mut self) -> bool {
        false
    }

    /// Whether another node is known to lead.
    fn has_handed_over(&self) -> bool {
        false
    }

    /// Leave the peers, and finish all queued writes, unless the disk hangs.
    fn close(&mut self) {}
}

impl Core for MemoryDispatcher<Socket> {
    fn feed(&mut self, handle: u32, data: &[u8], now: u64) {
        Dispatcher::feed(self, handle, data, now);
    }

    fn end_turn(&mut self, now: u64) -> Result<u64, Failure> {
        Ok(Dispatcher::end_turn(self, now))
    }
}
