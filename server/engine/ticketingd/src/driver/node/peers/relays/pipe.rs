//! The two connections of one relay, which copy their input to each other.

use std::net::Shutdown;

use mio::Registry;
use ticketing_table::constants_gen::{CLOSING_LINGER_MS, HANDSHAKE_TIMEOUT_MS};
use ticketing_table::table::MS;

use crate::driver::os::socket::Socket;
use crate::driver::os::source::Source;

pub const CLIENT: usize = 0;
pub const LEADER: usize = 1;

/// One of a relay's connections. It isn't read while the other one is full.
pub struct End {
    pub socket: Socket,
    unsent: Vec<u8>,
    is_full: bool,
    /// Whether the end of the other connection's input has been passed on.
    is_write_closed: bool,
}

impl End {
    fn send(&mut self, data: &[u8]) {
        if self.unsent.is_empty() {
            let (taken, is_full) = self.socket.write(data);
            self.unsent = data[taken..].into();
            self.is_full = is_full;
        } else {
            let all = [&std::mem::take(&mut self.unsent), data].concat();
            self.send(&all);
        }
    }
}

pub struct Pipe {
    /// Indexed by `CLIENT` and `LEADER`.
    pub ends: [End; 2],
    /// The client's address.
    pub address: String,
    /// The time under which the owner has listed this relay's timer.
    pub timer_ns: u64,
    /// Whether the relay is waiting for its turn.
    pub is_queued: bool,
    opened_ns: u64,
    /// When the relay's lifetime ends.
    until_ns: u64,
}

impl Pipe {
    /// Join two connections. `greeting` is what the leader has sent so far.
    pub fn new(
        client: Socket,
        leader: Socket,
        greeting: &[u8],
        address: String,
        until_ns: u64,
        now: u64,
    ) -> Self {
        let mut ends = [client, leader].map(|socket| End {
            socket,
            unsent: vec![],
            is_full: false,
            is_write_closed: false,
        });
        ends[CLIENT].unsent = greeting.into();
        Pipe {
            ends,
            address,
            timer_ns: 0,
            is_queued: false,
            opened_ns: now,
            until_ns,
        }
    }

    /// Return when the relay must be closed.
    pub fn deadline_ns(&self) -> u64 {
        match self.ends[CLIENT].socket.is_in_tls_handshake() {
            true => self
                .until_ns
                .min(self.opened_ns + u64::from(HANDSHAKE_TIMEOUT_MS) * MS),
            false => self.until_ns,
        }
    }

    fn can_read(&self, from: usize) -> bool {
        self.ends[from].socket.may_have_input() && !self.ends[1 - from].is_full
    }

    pub fn has_input(&self) -> bool {
        self.can_read(CLIENT) || self.can_read(LEADER)
    }

    pub fn is_blocked(&self) -> bool {
        self.ends.iter().any(|end| end.is_full)
    }

    pub fn is_over(&self) -> bool {
        self.ends[CLIENT].is_write_closed && self.ends[CLIENT].socket.has_ended
    }

    /// Read once from each connection through `buffer`, and return the number of bytes. An error
    /// names the connection whose TLS has failed.
    pub fn pump(&mut self, buffer: &mut [u8], now: u64) -> Result<usize, (usize, rustls::Error)> {
        let mut total = 0;
        self.ends
            .iter_mut()
            .filter(|end| end.is_full)
            .for_each(|end| end.send(&[]));
        for from in [CLIENT, LEADER] {
            if self.can_read(from) {
                let bytes = self.ends[from]
                    .socket
                    .read(buffer)
                    .map_err(|error| (from, error))?;
                // After the leader has finished, the client's input is only good for discarding.
                if from == LEADER || !self.ends[LEADER].socket.has_ended {
                    self.ends[1 - from].send(&buffer[..bytes]);
                }
                total += bytes;
            }
        }
        // TLS may have output of its own, and may now be ready for the greeting.
        self.ends
            .iter_mut()
            .filter(|end| !end.is_full)
            .for_each(|end| end.send(&[]));
        self.forward_eof(now);
        Ok(total)
    }

    fn forward_eof(&mut self, now: u64) {
        let [client, leader] = &mut self.ends;
        if client.socket.has_ended && !leader.is_full && !leader.is_write_closed {
            leader.is_write_closed = true;
            // TLS stays as it is, because the client still gets the replies to its requests.
            _ = leader.socket.options().shutdown(Shutdown::Write);
        }
        if leader.socket.has_ended {
            // The last frame may be lost if the socket is closed while the client is still sending.
            self.until_ns = self.until_ns.min(now + u64::from(CLOSING_LINGER_MS) * MS);
            if !client.is_full && !client.is_write_closed {
                client.is_write_closed = true;
                client.socket.end_writing();
            }
        }
    }

    /// Ask for an event when a full connection has room again.
    pub fn await_writable(&mut self, registry: &Registry, number: u32) {
        for (side, end) in self.ends.iter_mut().enumerate() {
            end.socket
                .await_writable(registry, Source::Relay(number, side).into(), end.is_full);
        }
    }

    /// Return the memory that unsent and unread bytes use, also in the kernel.
    pub fn buffered_bytes(&self) -> u64 {
        self.ends
            .iter()
            .map(|end| (end.unsent.len() + end.socket.buffered_bytes()) as u64)
            .sum()
    }
}
