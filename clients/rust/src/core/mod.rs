//! The client's logic, without any I/O. Its inputs are calls, received bytes and the current time.
//! Its outputs are effects, bytes to write and the next deadline. It uses no clocks, sockets or
//! tasks.

pub(crate) mod arguments;
mod calls;
mod close_timer;
pub(crate) mod deadlines;
pub(crate) mod effects;
mod ending;
mod extending;
mod handshake;
pub(crate) mod labels;
mod link;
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
use crate::wire::constants_gen::PROTOCOL_VERSION;
use arguments::AcquireOptions;
use deadlines::{Alarm, Deadlines, Owner};
use effects::{Call, Effect, Value};
use labels::Labels;
use link::{Link, LinkContext, News};
use requests::{Request, RequestKey};
use slab::Slab;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tickets::{Expired, Held, HeldKeys, TicketKey};
use tracing::Level;
use urls::Endpoint;
use waits::LongWaits;

pub(crate) use calls::Command;

/// The core's configuration. All values have already been validated.
pub(crate) struct Settings {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) client_id: u64,
    pub(crate) seed: [u8; 16],
    pub(crate) labels: Labels,
    pub(crate) secret: Vec<u8>,
    /// Where the secret comes from, as an error says it.
    pub(crate) secret_source: String,
    pub(crate) fingerprint: Option<[u8; 32]>,
    pub(crate) key_prefix: Vec<u8>,
    pub(crate) defaults: AcquireOptions,
    pub(crate) connect_for_ms: u32,
    pub(crate) reply_timeout_ms: u32,
    pub(crate) release_on_close: bool,
    /// Whether an event hook is installed. If not, no events are created.
    pub(crate) observed: bool,
}

/// An error that makes the client stop reading from a server, such as a malformed frame.
pub(crate) struct Broken(String);

impl Broken {
    fn new(why: impl Into<String>) -> Self {
        Self(why.into())
    }
}

impl From<crate::wire::Malformed> for Broken {
    fn from(malformed: crate::wire::Malformed) -> Self {
        Self(malformed.why)
    }
}

impl From<Broken> for Error {
    fn from(Broken(why): Broken) -> Self {
        Self::new(
            Kind::Connection,
            format!("the server broke the protocol: {why}"),
        )
    }
}

/// The state machine for one client. After each call into it, the driver must perform the effects
/// in order, write the bytes from `append_output`, and arrange to call `on_time` at the next
/// deadline.
pub(crate) struct Core {
    settings: Settings,
    pub(crate) effects: Vec<Effect>,
    pub(crate) deadlines: Deadlines,
    pub(crate) requests: Slab<Request>,
    unanswered: BTreeMap<u64, RequestKey>,
    /// How many of the unanswered requests are release or cancel requests.
    undoing: usize,
    long_waits: LongWaits,
    to_reap: Vec<RequestKey>,
    /// Tickets that were removed from `held` and still need their reference counts decremented.
    to_let_go: Vec<TicketKey>,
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
            unanswered: BTreeMap::new(),
            undoing: 0,
            long_waits: LongWaits::default(),
            to_reap: Vec::new(),
            to_let_go: Vec::new(),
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
            ..
        } = self;
        LinkContext {
            link,
            settings,
            deadlines,
            effects,
        }
    }

    /// Marks the link as ready even though there is no connection, so that a fake server can answer
    /// requests.
    pub(crate) fn pretend_ready(&mut self) {
        self.link.state = link::LinkState::Ready;
        self.link.version = PROTOCOL_VERSION;
    }

    /// Called when the driver starts to look up a host name, which has its own time limit.
    pub(crate) fn resolving(&mut self, serial: u64, now_ns: i64) {
        self.link().resolving(serial, now_ns);
    }

    /// Handles the addresses that the driver found for a host name.
    pub(crate) fn resolved(&mut self, serial: u64, addresses: Vec<SocketAddr>, now_ns: i64) {
        let news = self.link().resolved(serial, addresses, now_ns);
        self.dispatch(news, now_ns);
    }

    /// Replaces the secret for later hellos.
    pub(crate) fn set_secret(&mut self, secret: Vec<u8>) {
        self.settings.secret = secret;
    }

    /// Handles a closed connection or a failed connection attempt.
    pub(crate) fn disconnected(&mut self, serial: u64, error: Error, now_ns: i64) {
        let news = self.link().disconnected(serial, error, now_ns);
        self.dispatch(news, now_ns);
    }

    /// Processes bytes received on a connection.
    pub(crate) fn receive(&mut self, serial: u64, data: &[u8], now_ns: i64) {
        if self.link.is_scout(serial) {
            let news = self.link().scout_receive(serial, data, now_ns);
            return self.dispatch(news, now_ns);
        }
        let input = self.link().receive(serial, data, now_ns);
        let mut unread = &*input;
        while let Some(news) = self.link().next_news(serial, &mut unread, now_ns) {
            self.dispatch(Some(news), now_ns);
        }
        self.finish_close_if_answered(now_ns);
    }

    /// Passes a server reply or connection event to its handler.
    fn dispatch(&mut self, news: Option<News<'_>>, now_ns: i64) {
        let Some(news) = news else { return };
        match news {
            News::Reply(reply) => {
                let news = match self.read_reply(&reply, now_ns) {
                    Ok(false) => return,
                    Ok(true) => self
                        .link()
                        .not_serving(&replies::said(reply.code, reply.tail), now_ns),
                    Err(broken) => self.link().protocol_broken(broken, now_ns),
                };
                self.dispatch(news, now_ns);
            }
            News::Ready => self.link_is_ready(now_ns),
            News::Down(error) => {
                self.link_is_down(error.text(), now_ns);
                self.link().resume(now_ns);
            }
            News::Refused { code, text } => self.link_is_refused(code, &text, now_ns),
            News::RoundFailed(error) => {
                let retry = self.round_failed(&error, now_ns);
                if error.kind() == Kind::Auth {
                    self.link().pause(retry, now_ns);
                }
            }
        }
    }

    /// Handles all expired deadlines, earliest first.
    pub(crate) fn on_time(&mut self, now_ns: i64) {
        while let Some(owner) = self.deadlines.pop_due(now_ns) {
            match owner {
                Owner::Request(key) => self.request_due(key, now_ns),
                Owner::Ticket(key) => self.ticket_due(key, now_ns),
                Owner::Link => {
                    let awaits_reply = !self.unanswered.is_empty();
                    let news = self.link().link_due(awaits_reply, now_ns);
                    self.dispatch(news, now_ns);
                }
                Owner::Scout => self.link().scout_next(now_ns),
                Owner::Close => self.tick_close(now_ns),
            }
        }
    }
}
