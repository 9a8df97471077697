//! One connection to a peer, and its handshake.

use ticketing_node::SECOND;
use ticketing_node::formats_gen::{CHANNEL_RELAY, FRAME_BYTES_MAX, FRAME_PING, FRAME_REFUSED};
use ticketing_node::peers::frames::{self, BadFrame, Frame, FrameReader};
use ticketing_node::peers::handshake::Handshake;
use ticketing_node::peers::hello::{Card, PeerRefused, wrong_protocol};

use crate::driver::os::socket::Socket;
use crate::settings::tls::explain_peer;

/// The timeout for each of three steps: accepting TLS, the handshake, and pairing up.
pub const HANDSHAKE_NS: u64 = 3 * SECOND;
/// A connection is closed if the peer has been silent for this many beats. Unlike elapsed time,
/// beats don't make a process that was suspended disconnect healthy peers.
const SILENT_BEATS_MAX: u32 = 8;
const EARLY_FRAMES_MAX: usize = 1024;
/// An idle connection gives back an output buffer that is larger than this.
const KEPT_BYTES: usize = 128 << 10;
pub const TLS_TIMED_OUT: &str =
    "the TLS handshake timed out; check the network, and the load on both nodes";
const TLS_HUNG_UP: &str = "\
    the TLS handshake failed: the peer hung up; its log says whether it timed out or has other \
    TLS settings";

/// Why a connection can't go on.
pub enum ChannelError {
    Bad(BadFrame),
    Refused(PeerRefused),
}

impl From<BadFrame> for ChannelError {
    fn from(bad: BadFrame) -> Self {
        ChannelError::Bad(bad)
    }
}

pub struct Channel {
    /// Identifies the connection in the poll's events.
    pub number: u32,
    pub socket: Socket,
    pub handshake: Handshake,
    pub reader: FrameReader,
    /// The frames that arrived before both connections to the peer were ready.
    pub early: Vec<(u8, Vec<u8>)>,
    /// The peer's address, for the log.
    pub address: String,
    pub opened_ns: u64,
    /// When the connection is closed unless it has become part of a pair.
    pub deadline_ns: u64,
    /// Why it is closed then.
    timeout_reason: String,
    /// Whether it is admitted, and only waits for the other connection of its pair.
    pub awaits_partner: bool,
    /// Whether either side has refused the other, after which the dialer waits longer.
    pub was_refused: bool,
    /// Why TLS has failed.
    pub tls_failure: Option<String>,
    /// Why the connection is over. Its owner then drops it.
    pub ended: Option<String>,
    /// The number of beats (`BEAT_NS`) since the last input.
    pub silent_beats: u32,
    /// Whether the socket's send buffer was full at the last write.
    pub is_full: bool,
    output: Vec<u8>,
    /// How much of `output` has been sent.
    sent: usize,
    /// Whether a frame was queued since the last beat, so that no ping is needed.
    has_sent: bool,
    /// Whether the first input has arrived, which is checked for other protocols.
    has_heard: bool,
}

impl Channel {
    pub fn new(
        number: u32,
        socket: Socket,
        handshake: Handshake,
        address: String,
        now: u64,
    ) -> Self {
        Channel {
            number,
            socket,
            output: handshake.begin(),
            handshake,
            reader: FrameReader::default(),
            early: Vec::new(),
            address,
            opened_ns: now,
            deadline_ns: now + HANDSHAKE_NS,
            timeout_reason: "the handshake took too long".into(),
            awaits_partner: false,
            was_refused: false,
            tls_failure: None,
            ended: None,
            silent_beats: 0,
            is_full: false,
            sent: 0,
            has_sent: true,
            has_heard: false,
        }
    }

    /// The peer's identity. The handshake must be complete.
    pub fn card(&self) -> &Card {
        self.handshake
            .peer
            .as_ref()
            .expect("a peer that is authenticated")
    }

    /// Whether the handshake has neither succeeded nor failed.
    pub fn is_in_handshake(&self) -> bool {
        self.handshake.peer.is_none() && !self.was_refused
    }

    /// Whether this is an authenticated connection of this node that is neither admitted nor
    /// refused.
    pub fn is_waiting(&self, node_id: u64) -> bool {
        let is_of_node = self
            .handshake
            .peer
            .as_ref()
            .is_some_and(|card| card.hello.node_id == node_id);
        is_of_node && !self.was_refused && !self.awaits_partner
    }

    pub fn has_input(&self) -> bool {
        self.ended.is_none() && self.socket.may_have_input()
    }

    pub fn close(&mut self, reason: &str) {
        self.ended.get_or_insert_with(|| reason.into());
    }

    pub fn set_deadline(&mut self, deadline_ns: u64, reason: &str) {
        self.deadline_ns = deadline_ns;
        self.timeout_reason = reason.into();
    }

    /// Close the connection, because its deadline has passed.
    pub fn time_out(&mut self) {
        if self.socket.is_in_tls_handshake() {
            self.tls_failure = Some(TLS_TIMED_OUT.into());
        }
        self.ended
            .get_or_insert(std::mem::take(&mut self.timeout_reason));
    }

    /// Read once into the reader, through `buffer`.
    pub fn read(&mut self, buffer: &mut [u8]) -> Result<(), ChannelError> {
        let was_in_tls_handshake = self.socket.is_in_tls_handshake();
        let bytes = self.socket.read(buffer).unwrap_or_else(|error| {
            self.close(&explain_peer(&error));
            self.tls_failure.clone_from(&self.ended);
            0
        });
        if self.socket.wants_write() || was_in_tls_handshake {
            self.flush();
        }
        if bytes == 0 {
            return Ok(());
        }
        self.silent_beats = 0;
        self.reader.feed(&buffer[..bytes]);
        match wrong_protocol(&buffer[..bytes]).filter(|_| !self.has_heard) {
            Some(what) => return Err(ChannelError::Refused(PeerRefused::no_peer(what))),
            None => self.has_heard = true,
        }
        Ok(())
    }

    /// Close the connection if the peer has. The frames that it sent before must have been handled.
    pub fn close_if_ended(&mut self) {
        if self.socket.has_ended && self.ended.is_none() {
            self.tls_failure = self
                .socket
                .is_in_tls_handshake()
                .then(|| TLS_HUNG_UP.into());
            self.ended = Some(
                self.socket
                    .failure()
                    .unwrap_or_else(|| "the peer closed it".into()),
            );
        }
    }

    /// Handle the frames of a connection that isn't part of a pair. Return whether they have
    /// authenticated it.
    pub fn greet(&mut self) -> Result<bool, ChannelError> {
        let was_authenticated = self.handshake.peer.is_some();
        // After its handshake, a relay carries no frames.
        while self.handshake.peer.is_none() || self.handshake.opening.channel != CHANNEL_RELAY {
            let Some(frame @ Frame { kind, body }) = self.reader.next_frame()? else {
                break;
            };
            if self.handshake.peer.is_none() {
                self.output.extend(
                    self.handshake
                        .receive(frame)
                        .map_err(ChannelError::Refused)?,
                );
                if self.handshake.peer.is_some() {
                    self.reader.bytes_max = FRAME_BYTES_MAX;
                }
            } else if kind == FRAME_REFUSED {
                return Err(ChannelError::Refused(PeerRefused::by_peer(body)));
            } else if self.early.len() < EARLY_FRAMES_MAX {
                self.early.push((kind, body.into()));
            } else {
                return Err(BadFrame(
                    "too much data before the second connection was ready".into(),
                )
                .into());
            }
        }
        self.flush();
        Ok(!was_authenticated && self.handshake.peer.is_some())
    }

    pub fn unsent_bytes(&self) -> usize {
        self.output.len() - self.sent
    }

    /// Send the frames that `add` adds to the output, as far as the socket has room.
    pub fn write<T>(&mut self, add: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let result = self.queue(add);
        self.send_queued();
        result
    }

    /// Like `write`, but the frames wait for `send_queued`.
    pub fn queue<T>(&mut self, add: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let before = self.output.len();
        let result = add(&mut self.output);
        self.has_sent |= self.output.len() > before;
        result
    }

    pub fn send_queued(&mut self) {
        if !self.is_full && self.unsent_bytes() > 0 {
            self.flush();
        }
    }

    pub fn flush(&mut self) {
        let data = if self.socket.is_in_tls_handshake() {
            &[]
        } else {
            &self.output[self.sent..]
        };
        let (bytes, is_full) = self.socket.write(data);
        self.sent += bytes;
        self.is_full = is_full;
        if 2 * self.sent >= self.output.len() {
            self.output.drain(..self.sent);
            self.sent = 0;
            self.output.shrink_to(KEPT_BYTES.max(2 * self.output.len()));
        }
    }

    /// Send a ping if nothing has been sent since the last beat, or close a connection that has
    /// been silent.
    pub fn beat(&mut self) {
        self.silent_beats += 1;
        if self.silent_beats > SILENT_BEATS_MAX {
            self.close("the peer was silent for too long");
        } else if !self.has_sent {
            self.write(|out| frames::put(out, FRAME_PING, &[]));
        }
        self.has_sent = false;
    }
}
