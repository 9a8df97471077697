//! Decides in which order connections are read.

use std::collections::{BTreeSet, VecDeque};

use ticketing_node::dispatcher::{Dispatcher, Mode, State};

use crate::driver::os::socket::Socket;

/// The connections that have input, in the order in which they are read.
#[derive(Default)]
pub struct Queues {
    pub clients: VecDeque<u32>,
    pub handshakes: VecDeque<u32>,
    /// The numbers and handles of the TLS connections that wait for a signature. They come after
    /// the other handshakes, so that no signature goes to waste. The newest is first, because in a
    /// crowd the oldest are about to give up.
    pub unsigned: BTreeSet<(u64, u32)>,
    /// The connections whose input must wait until the log has taken more requests. They count as
    /// queued.
    pub parked: Vec<u32>,
}

impl Queues {
    /// Add a connection if it should be read.
    pub fn offer(&mut self, dispatcher: &mut Dispatcher<Socket, impl Mode>, handle: u32) {
        let connection = &mut dispatcher.connections[handle];
        if connection.socket.may_have_input()
            && !connection.socket.is_queued
            && connection.state != State::Paused
        {
            if connection.socket.awaits_signature() {
                self.unsigned.insert((connection.number, handle));
                return;
            }
            connection.socket.is_queued = true;
            if connection.is_in_handshake() {
                self.handshakes.push_back(handle);
            } else {
                self.clients.push_back(handle);
            }
        }
    }

    /// Offer the parked connections that may be read again.
    pub fn unpark(&mut self, dispatcher: &mut Dispatcher<Socket, impl Mode>) {
        let mut parked = std::mem::take(&mut self.parked);
        parked.retain(|&handle| {
            if dispatcher.connections.get(handle).is_none() {
                return false;
            }
            let must_wait = dispatcher.part_bytes(handle) == 0;
            if !must_wait {
                dispatcher.connections[handle].socket.is_queued = false;
                self.offer(dispatcher, handle);
            }
            must_wait
        });
        self.parked = parked;
    }

    pub fn has_input(&self) -> bool {
        !self.clients.is_empty() || !self.handshakes.is_empty() || !self.unsigned.is_empty()
    }
}
