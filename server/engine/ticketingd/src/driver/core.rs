//! What the event loop drives: a dispatcher in memory mode, or a node with a data directory.

use ticketing_node::dispatcher::MemoryDispatcher;

use super::node::node_driver::NodeDriver;
use super::node::peers::Peers;
use super::os::socket::Socket;
use crate::backend::Backend;
use crate::failure::Failure;

/// A `Backend` that takes the clients' input. Only the driver sees this side of it.
pub trait Core: Backend<Socket = Socket> {
    fn feed(&mut self, handle: u32, data: &[u8], now: u64);

    /// Return when the next turn is due, or `NEVER`. After an error, nothing more may be sent to clients.
    fn end_turn(&mut self, now: u64) -> Result<u64, Failure>;

    /// Return None in memory mode, which has no disk, peers or relays.
    fn node(&mut self) -> Option<&mut NodeDriver>;
}

pub fn peers(core: &mut impl Core) -> Option<&mut Peers> {
    core.node()?.peers_mut()
}

impl Core for MemoryDispatcher<Socket> {
    fn feed(&mut self, handle: u32, data: &[u8], now: u64) {
        MemoryDispatcher::feed(self, handle, data, now);
    }

    fn end_turn(&mut self, now: u64) -> Result<u64, Failure> {
        Ok(MemoryDispatcher::end_turn(self, now))
    }

    fn node(&mut self) -> Option<&mut NodeDriver> {
        None
    }
}

impl Core for NodeDriver {
    fn feed(&mut self, handle: u32, data: &[u8], now: u64) {
        self.node.feed(handle, data, now);
    }

    fn end_turn(&mut self, now: u64) -> Result<u64, Failure> {
        NodeDriver::end_turn(self, now)
    }

    fn node(&mut self) -> Option<&mut NodeDriver> {
        Some(self)
    }
}
