//! What the event loop drives: a dispatcher in memory mode, or a node with a data directory.

use ticketing_node::dispatcher::MemoryDispatcher;

use super::node::node_driver::NodeDriver;
use super::os::socket::Socket;
use crate::backend::Backend;

/// A `Backend` that takes the clients' input. Only the driver sees this side of it.
pub trait Core: Backend<Socket = Socket> {
    fn feed(&mut self, handle: u32, data: &[u8], now: u64);

    /// Return None in memory mode, which has no disk, peers or relays.
    fn node(&mut self) -> Option<&mut NodeDriver>;
}

impl Core for MemoryDispatcher<Socket> {
    fn feed(&mut self, handle: u32, data: &[u8], now: u64) {
        MemoryDispatcher::feed(self, handle, data, now);
    }

    fn node(&mut self) -> Option<&mut NodeDriver> {
        None
    }
}

impl Core for NodeDriver {
    fn feed(&mut self, handle: u32, data: &[u8], now: u64) {
        self.node.feed(handle, data, now);
    }

    fn node(&mut self) -> Option<&mut NodeDriver> {
        Some(self)
    }
}
