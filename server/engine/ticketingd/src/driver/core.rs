//! What the event loop drives: a dispatcher in memory mode, or a node with a data directory.

use ticketing_node::dispatcher::{Dispatcher, Memory, Mode};

use super::node_driver::NodeDriver;
use super::socket::Socket;
use crate::failure::Failure;

/// The core of memory mode.
pub type InMemory = Dispatcher<Socket, Memory>;

pub trait Core {
    type Mode: Mode;

    fn view(&self) -> &Dispatcher<Socket, Self::Mode>;

    fn dispatcher(&mut self) -> &mut Dispatcher<Socket, Self::Mode>;

    fn feed(&mut self, slot: u32, data: &[u8], now: u64);

    /// Return when the next turn is due, or `NEVER`. After an error, nothing more may be sent to clients.
    fn end_turn(&mut self, now: u64) -> Result<u64, Failure>;

    fn node(&self) -> Option<&NodeDriver> {
        None
    }

    fn node_mut(&mut self) -> Option<&mut NodeDriver> {
        None
    }

    /// Return why `/readyz` answers 503.
    fn not_ready(&self, now: u64) -> Option<String> {
        if self.view().is_draining {
            return Some("draining".into());
        }
        self.node()?.not_ready(now)
    }

    fn pause(&self, now: u64) -> Pause {
        let (dispatcher, is_restore) = (self.view(), self.node().is_some_and(NodeDriver::is_restore_pause));
        let left_ns = dispatcher.table().grace_until.unwrap_or(0).saturating_sub(dispatcher.mode.table_time(now));
        Pause { reason: if is_restore { "restore" } else { "restart_grace" }, left_ns }
    }
}

/// A time in which the server queues requests but grants nothing.
pub struct Pause {
    /// `restart_grace` after a start without data, and `restore` after a restore or recovery.
    pub reason: &'static str,
    /// 0 if there is no pause.
    pub left_ns: u64,
}

impl Core for InMemory {
    type Mode = Memory;

    fn view(&self) -> &Self {
        self
    }

    fn dispatcher(&mut self) -> &mut Self {
        self
    }

    fn feed(&mut self, slot: u32, data: &[u8], now: u64) {
        Dispatcher::feed(self, slot, data, now);
    }

    fn end_turn(&mut self, now: u64) -> Result<u64, Failure> {
        Ok(Dispatcher::end_turn(self, now))
    }
}
