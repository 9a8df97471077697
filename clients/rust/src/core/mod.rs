//! The client's logic, without any I/O. Its inputs are calls, received bytes and the current time.
//! Its outputs are effects, bytes to write and the next deadline. It uses no clocks, sockets or
//! tasks.
//!
//! # What the driver must do
//!
//! - Call the core under one lock, with the time from a monotonic clock.
//! - After each call, run `reap`, perform the `effects` in order, write the bytes from
//!   `append_output`, and arrange to call `on_time` at `deadlines.next_ns()`.
//! - Report each connection through `resolving`, `receive` and `disconnected`, with its serial
//!   number. The core ignores connections that it has dropped.
//! - Answer each `LookUp` effect exactly once, even after its attempt has ended. Until then, the
//!   core asks for no other look-up of that name.
//! - If the timer is late, call `stalled` first, and let the socket be read before `on_time`.
//! - Call `abandon` when a call's future is dropped, `drop_ticket` and `loss_at_drop` when a
//!   `Ticket` is dropped, and `unref_ticket` when the last handle to a ticket is gone.
//! - Log `take_close_warning` after a `close` call, and when a `Ticket` is dropped.
//!
//! # Requests
//!
//! - A request is pending while it is in the table `pending`, and settled once it has a result. It
//!   is settled at most once. A settled request can still be pending, so that a late reply is
//!   recognised.
//! - Its id and frame never change. A reply counts only on the connection on which the request was
//!   last written.
//! - A broken connection does not fail a call. After the reconnect, `resend_pending` sends the
//!   pending requests again in id order, and the server recognises them by their ids. A waiting
//!   acquire therefore keeps waiting, and its wait timeout still counts from the call. The client
//!   enforces that timeout itself: on time while disconnected, and a second late while connected,
//!   so that the server can report it first. Without a wait timeout, it waits through any outage.
//!   The reply timeout limits a try, and every call to extend, adopt, release, inspect or ping.
//! - Pending calls do fail if the servers reject the secret, if a server reports a bad frame
//!   without a request id, or if the client shuts down.
//! - A cancelled acquire (`abandon`), or one that the client times out, is never resent. If it was
//!   never written, nothing is sent. If it was written, a cancel request removes its waiter or
//!   releases a grant that crossed it. If the grant has already arrived, the ticket is released. A
//!   cancelled extend is not undone, and neither is an adopt whose reply has yet to arrive.
//! - Release and cancel requests are called cleanups. They are resent until they are answered, even
//!   if no caller waits. The client drops them only when it shuts down, after such a bad frame, or
//!   if authentication keeps failing for longer than the lease can last.
//!
//! # Tickets
//!
//! - A ticket is in the table `held` only while it is being confirmed or is held, and never returns
//!   to it. A grant after a long wait is confirmed with an extend request before the caller gets
//!   it.
//! - `expires_ns` errs on the early side: it counts from when the request was queued, adds the wait
//!   that the server reports, and subtracts a margin for clock drift. It never decreases. Stalls
//!   prolong timeouts, but never a lease.
//! - A ticket is lost when `expires_ns` passes, when the server reports it as dropped or answers an
//!   extend request with `not_held`, or when the client closes or is taken over. A loss is final,
//!   and is reported once. If the caller doesn't have the ticket yet, its acquire fails instead.
//! - A broken connection alone loses no ticket. After the reconnect, `revalidate_tickets` asks the
//!   server about each one.
//! - A ticket waits for at most one extend request at a time, and gets at most one release request.
//!   Releasing a lost ticket fails, but still sends the request if the server may hold the ticket
//!   and the client has not shut down.
//! - Without `release_on_close`, `close` puts the tickets that callers have into `unreleased`, and
//!   waits for their releases. Each leaves with its release request, or when the client shuts down.
//! - Dropping a `Ticket` releases it, even if the end of the runtime has shut the client down.

pub(crate) mod arguments;
mod calls;
mod close_timer;
pub(crate) mod deadlines;
pub(crate) mod effects;
mod ending;
mod expiry_cause;
mod extending;
mod handshake;
pub(crate) mod labels;
mod link;
mod names;
mod opening;
mod outbox;
mod releasing;
mod replies;
pub(crate) mod requests;
pub(crate) mod rounds;
mod scout;
mod service;
mod silence;
mod slab;
mod stalls;
pub(crate) mod tickets;
pub(crate) mod urls;
mod waits;

#[cfg(test)]
mod tests;

use crate::errors::{Error, Kind};
use crate::events::Event;
use arguments::AcquireOptions;
use deadlines::{Alarm, Deadlines, Owner};
use effects::{Call, Effect, Value};
use link::{Link, LinkContext, LinkEvent};
use requests::{Request, RequestKey};
use slab::Slab;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tickets::{Expired, Held, HeldKeys, TicketKey};
use tracing::Level;
use urls::Endpoint;
use waits::LongWaits;

pub(crate) use calls::Command;

/// The core's configuration. All values have already been validated.
pub(crate) struct Settings {
    pub(crate) endpoints: Vec<Endpoint>,
    /// Whether `endpoints` is the default address.
    pub(crate) is_url_unset: bool,
    pub(crate) client_id: u64,
    /// Whether the library chose `client_id`.
    pub(crate) has_random_id: bool,
    pub(crate) seed: [u8; 16],
    pub(crate) label: String,
    pub(crate) secret: Vec<u8>,
    /// Where the secret comes from, as an error says it.
    pub(crate) secret_source: String,
    pub(crate) fingerprint: Option<[u8; 32]>,
    pub(crate) key_prefix: Vec<u8>,
    pub(crate) defaults: AcquireOptions,
    pub(crate) connect_for_ms: u32,
    pub(crate) reply_timeout_ms: u32,
    /// `close` releases held tickets only if this is `Some(true)`. After the end of the runtime, a
    /// drop releases its ticket unless this is `Some(false)`.
    pub(crate) release_on_close: Option<bool>,
    /// Whether an event hook is installed. If not, no events are created.
    pub(crate) observed: bool,
}

/// An error that makes the client stop reading from a server, such as a malformed frame.
pub(crate) struct ProtocolError(String);

impl ProtocolError {
    fn new(why: impl Into<String>) -> Self {
        Self(why.into())
    }
}

impl From<crate::wire::Malformed> for ProtocolError {
    fn from(malformed: crate::wire::Malformed) -> Self {
        Self(malformed.why)
    }
}

impl From<ProtocolError> for Error {
    fn from(ProtocolError(why): ProtocolError) -> Self {
        Self::new(
            Kind::Connection,
            format!("the server broke the protocol: {why}"),
        )
    }
}

/// The state machine for one client. The module's documentation says how to drive it.
pub(crate) struct Core {
    settings: Settings,
    pub(crate) effects: Vec<Effect>,
    pub(crate) deadlines: Deadlines,
    pub(crate) requests: Slab<Request>,
    pending: BTreeMap<u64, RequestKey>,
    /// How many of the pending requests are release or cancel requests.
    pending_cleanups: usize,
    long_waits: LongWaits,
    to_reap: Vec<RequestKey>,
    /// Tickets that were removed from `held` and still need their reference counts decremented.
    to_unref: Vec<TicketKey>,
    last_id: u64,
    pub(crate) tickets: Slab<Held>,
    /// The tickets that this client holds, keyed by token. Includes tickets whose lease the server
    /// has not yet confirmed.
    held: BTreeMap<u64, TicketKey>,
    held_keys: HeldKeys,
    expired: Expired,
    link: Link,
    opening: Option<Call>,
    opening_until_ns: i64,
    closing: Vec<Call>,
    is_closing: bool,
    /// The keys of the tickets that `close` has marked as lost and whose work may still be running,
    /// by acquire id.
    unreleased: BTreeMap<u64, Arc<[Vec<u8>]>>,
    /// The warning about the tickets that `close` has left, until the driver takes it.
    close_warning: Option<String>,
    close_alarm: Alarm,
    close_timer: close_timer::CloseTimer,
    /// Whether the end of the runtime closed the client. Tickets may then be dropped later.
    has_exited: bool,
    /// The total time in which the client could not run.
    stalled_ns: i64,
    /// The error that calls return once the client is closed.
    closed: Option<Error>,
    /// The error from the latest failed round of connection attempts, cleared when the client
    /// connects. Only the first failure is logged as a warning.
    round_failure: Option<Error>,
}

impl Core {
    pub(crate) fn new(settings: Settings) -> Self {
        let link = Link::new(settings.endpoints.clone(), settings.seed);
        Self {
            settings,
            effects: Vec::new(),
            deadlines: Deadlines::default(),
            requests: Slab::new(),
            pending: BTreeMap::new(),
            pending_cleanups: 0,
            long_waits: LongWaits::default(),
            to_reap: Vec::new(),
            to_unref: Vec::new(),
            last_id: 0,
            tickets: Slab::new(),
            held: BTreeMap::new(),
            held_keys: HeldKeys::default(),
            expired: Expired::default(),
            link,
            opening: None,
            opening_until_ns: 0,
            closing: Vec::new(),
            is_closing: false,
            unreleased: BTreeMap::new(),
            close_warning: None,
            close_alarm: Alarm::default(),
            close_timer: close_timer::CloseTimer::new(0),
            has_exited: false,
            stalled_ns: 0,
            closed: None,
            round_failure: None,
        }
    }

    /// Returns whether there is output waiting to be written.
    pub(crate) fn has_output(&self) -> bool {
        !self.link.outgoing.is_empty()
    }

    /// Returns the serial number of the connection that `append_output` is for.
    pub(crate) fn serial(&self) -> u64 {
        self.link.serial
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.is_some()
    }

    /// Returns whether the client has finished closing and will send nothing more.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_closed() && !self.is_closing
    }

    fn settle_call(&mut self, call: Option<Call>, outcome: Result<(), Error>) {
        if let Some(call) = call {
            self.effects
                .push(Effect::Settled(call, outcome.map(|()| Value::Nothing)));
        }
    }

    pub(crate) fn log(&mut self, level: Level, text: impl Into<String>) {
        self.effects.push(Effect::Log(level, text.into()));
    }

    fn notify(&mut self, event: impl FnOnce() -> Event) {
        if self.settings.observed {
            self.effects.push(Effect::Notify(event()));
        }
    }

    fn link(&mut self) -> LinkContext<'_> {
        let Self {
            link,
            settings,
            deadlines,
            effects,
            held,
            ..
        } = self;
        LinkContext {
            link,
            settings,
            deadlines,
            effects,
            holds_tickets: !held.is_empty(),
        }
    }

    /// Marks the link as ready even though there is no connection, so that a fake server can answer
    /// requests.
    pub(crate) fn pretend_ready(&mut self) {
        self.link.state = link::LinkState::Ready;
    }

    /// Records that the host of a `Connect` effect is a name.
    pub(crate) fn resolving(&mut self, serial: u64, now_ns: i64) {
        self.link().resolving(serial, now_ns);
    }

    /// Handles the addresses that the driver found for a host name.
    ///
    /// There must be at least one, and their port must be 0.
    pub(crate) fn resolved(&mut self, host: &str, addresses: &[SocketAddr], now_ns: i64) {
        debug_assert!(!addresses.is_empty() && addresses.iter().all(|found| found.port() == 0));
        let event = self.link().resolved(host, addresses, now_ns);
        self.handle_link_event(event, now_ns);
    }

    /// Handles a failed look-up.
    pub(crate) fn not_resolved(&mut self, host: &str, error: Error, now_ns: i64) {
        let event = self.link().not_resolved(host, error, now_ns);
        self.handle_link_event(event, now_ns);
    }

    /// Replaces the secret for later hellos.
    pub(crate) fn set_secret(&mut self, secret: Vec<u8>) {
        self.settings.secret = secret;
    }

    /// Handles a closed connection or a failed connection attempt.
    pub(crate) fn disconnected(&mut self, serial: u64, error: Error, now_ns: i64) {
        let event = self.link().disconnected(serial, error, now_ns);
        self.handle_link_event(event, now_ns);
    }

    /// Processes bytes received on a connection.
    pub(crate) fn receive(&mut self, serial: u64, data: &[u8], now_ns: i64) {
        if self.link.is_scout(serial) {
            let event = self.link().scout_receive(serial, data, now_ns);
            return self.handle_link_event(event, now_ns);
        }
        let input = self.link().receive(serial, data, now_ns);
        let mut unread = &*input;
        while let Some(event) = self.link().next_event(serial, &mut unread, now_ns) {
            self.handle_link_event(Some(event), now_ns);
        }
        self.finish_close_if_drained(now_ns);
    }

    /// Passes a server reply or connection event to its handler.
    fn handle_link_event(&mut self, event: Option<LinkEvent<'_>>, now_ns: i64) {
        let Some(event) = event else { return };
        match event {
            LinkEvent::Reply(reply) => {
                let event = match self.read_reply(&reply, now_ns) {
                    Ok(false) => return,
                    Ok(true) => self
                        .link()
                        .not_serving(&replies::describe_error(reply.code, reply.tail), now_ns),
                    Err(violation) => self.link().on_protocol_error(violation, now_ns),
                };
                self.handle_link_event(event, now_ns);
            }
            LinkEvent::Ready => self.on_connected(now_ns),
            LinkEvent::Down(error) => {
                self.on_disconnected(error.text(), now_ns);
                self.link().schedule_reconnect(now_ns);
            }
            LinkEvent::Refused { code, text } => self.on_fatal_error(code, &text, now_ns),
            LinkEvent::RoundFailed(error) => {
                let retry = self.on_round_failed(&error, now_ns);
                if error.kind() == Kind::Auth {
                    self.link().pause_reconnects(retry, now_ns);
                }
            }
        }
    }

    /// Handles all expired deadlines, earliest first.
    pub(crate) fn on_time(&mut self, now_ns: i64) {
        while let Some(owner) = self.deadlines.pop_due(now_ns) {
            match owner {
                Owner::Request(key) => self.on_request_deadline(key, now_ns),
                Owner::Ticket(key) => self.on_ticket_deadline(key, now_ns),
                Owner::Link => {
                    let awaits_reply = !self.pending.is_empty();
                    let event = self.link().on_deadline(awaits_reply, now_ns);
                    self.handle_link_event(event, now_ns);
                }
                Owner::Scout => self.link().scout_next(now_ns),
                Owner::Names => {
                    let names = &mut self.link.names;
                    names.refresh(&mut self.deadlines, &mut self.effects, now_ns);
                }
                Owner::Close => self.tick_close(now_ns),
            }
        }
    }
}
