//! The state of one client connection.

use super::Secret;
use crate::frames::{Greeting, SHARING_PROTOCOL};
use crate::logger::{Fields, Value};

const LANGUAGES: [&str; 8] = [
    "c",
    "csharp",
    "go",
    "java",
    "javascript",
    "python",
    "ruby",
    "rust",
];
/// The capacity that an empty output buffer keeps while its client is active.
const OUT_BYTES_KEPT: usize = 1 << 16;

#[derive(Clone, Copy, PartialEq)]
pub enum State {
    /// Waiting for the hello.
    Greeted,
    /// The hello had a wrong MAC. The error follows after a delay, and input is ignored.
    Denied,
    Open,
    /// The client has too many replies to read, so its requests stay in the socket.
    Paused,
    /// The dispatcher has ended the connection. Its last frame follows the replies that it is owed.
    Ending,
    /// The output is sent, and input is discarded. Closing a socket that has unread data would
    /// reset the connection, and the client might lose the last frame.
    Lingering {
        until_ns: u64,
    },
    /// The driver must close the socket.
    Closed,
}

/// What a client proved in its hello.
pub struct Identity {
    /// The protocol version.
    pub version: u8,
    /// The id that the client has chosen, which outlives its connections.
    pub client: u64,
    /// The client's number for this connection. A higher one takes over from a lower one.
    pub hello_number: u32,
    pub label: String,
    pub secret: Secret,
}

impl Identity {
    /// The start of every key that the client may use.
    pub fn prefix(&self) -> &[u8] {
        self.secret.prefix.as_deref().unwrap_or_default()
    }
}

/// What a node knows about a connection. Memory mode doesn't use it.
#[derive(Default)]
pub(crate) struct Served {
    /// Whether its requests go into the log.
    pub serves: bool,
    /// Whether commands of its client's earlier connections have yet to be applied. While requests
    /// may be refused, its input then waits, so that `refuse_overload` recognises a resent one.
    pub is_late: bool,
    /// Whether the entry with its end has been applied.
    pub is_detached: bool,
    /// The slot of the last leader that the client was told about.
    pub reported_leader: u8,
    /// The number of the last periodic check that found the node not reading this connection,
    /// unless a reply has followed. After two such checks in a row, the client gets a sign of life.
    pub unanswered_at: Option<u32>,
}

/// A connection. `S` is whatever the driver keeps for it.
pub struct Connection<S> {
    pub socket: S,
    pub state: State,
    /// A serial number in the upper half and the handle in the lower half. Unlike a handle, it is
    /// not reused, so replies for a closed connection can't reach its successor.
    pub number: u64,
    /// The client's address.
    pub peer: String,
    /// Whether a follower has passed this connection on. The driver sets it.
    pub is_relayed: bool,
    pub(crate) transport: &'static str,
    /// The greeting that was sent. The MACs of the hello and the welcome cover it.
    pub(super) greeting: Greeting,
    /// The random time for which the connection would stay `Denied`.
    pub(super) denial_delay_ns: u64,
    /// None until the client is welcomed.
    pub identity: Option<Identity>,
    /// The index in `Dispatcher::handshakes`, until the handshake ends.
    pub(super) handshake_index: usize,
    /// The start of an incomplete frame.
    pub(crate) rest: Vec<u8>,
    pub(crate) out: Vec<u8>,
    /// How many bytes at the start of `out` have been sent.
    pub(super) sent: usize,
    /// Whether the socket was full at the last write.
    pub(super) is_blocked: bool,
    /// This connection's part of `Buffers::blocked_bytes`.
    pub(super) blocked_bytes: usize,
    /// Whether the handle is in `Dispatcher::dirty`.
    pub(super) is_dirty: bool,
    /// When the current timeout began: at the greeting, the last input, or the pause.
    pub(crate) heard_ns: u64,
    /// When the connection's timer fires, or `NEVER`.
    pub(super) due_ns: u64,
    pub(crate) served: Served,
}

impl<S> Connection<S> {
    /// Whether a node has welcomed this client as its leader. It is false in memory mode.
    pub fn is_served_by_node(&self) -> bool {
        self.served.serves
    }

    /// Return the socket and the bytes to send on it.
    pub fn output(&mut self) -> (&mut S, &[u8]) {
        (&mut self.socket, &self.out[self.sent..])
    }

    pub fn is_in_handshake(&self) -> bool {
        matches!(self.state, State::Greeted | State::Denied)
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.state == State::Ending || self.has_last_frame()
    }

    /// Whether the last frame is in the output.
    pub(crate) fn has_last_frame(&self) -> bool {
        matches!(self.state, State::Lingering { .. } | State::Closed)
    }

    /// Whether the client's protocol version has limits and `inspect`.
    pub(crate) fn may_share(&self) -> bool {
        self.identity
            .as_ref()
            .is_some_and(|identity| identity.version >= SHARING_PROTOCOL)
    }

    /// Forget bytes that have been sent, and return how many are left.
    pub(super) fn advance(&mut self, bytes: usize) -> usize {
        self.sent += bytes;
        let left = self.out.len() - self.sent;
        if left <= self.sent {
            self.out.drain(..self.sent);
            self.sent = 0;
            self.out.shrink_to(OUT_BYTES_KEPT.max(2 * left));
        }
        left
    }

    /// Return the metric labels: the protocol version, the transport and the client's language.
    pub(super) fn kind(&self) -> (u8, &'static str, &'static str) {
        let (version, label) = self
            .identity
            .as_ref()
            .map_or((0, ""), |identity| (identity.version, &identity.label));
        let named = label
            .rsplit(';')
            .next()
            .and_then(|last| last.split('/').next());
        (
            version,
            self.transport,
            LANGUAGES
                .into_iter()
                .find(|&known| Some(known) == named)
                .unwrap_or("other"),
        )
    }

    pub(super) fn secret_name(&self) -> Option<&str> {
        self.identity
            .as_ref()
            .map(|identity| identity.secret.name.as_str())
    }

    /// Return the fields that identify the connection in the log.
    pub(crate) fn fields(&self) -> Fields {
        let mut fields = vec![
            ("connection", Value::plain(self.number >> 32)),
            ("peer", Value::text(&self.peer)),
        ];
        if let Some(Identity {
            client,
            label,
            secret,
            ..
        }) = &self.identity
        {
            fields.push(("label", Value::text(label)));
            fields.extend((!secret.name.is_empty()).then(|| ("secret", Value::text(&secret.name))));
            fields.push(("client_id", Value::plain(client)));
        }
        fields
    }
}
