//! Manages the connection for the client's requests: tries each endpoint in turn, finds the leader
//! and detects unresponsive servers.

use super::deadlines::{Alarm, Deadlines, Owner};
use super::effects::Effect;
use super::handshake::{Handshake, Identity, Welcomed};
use super::names::Names;
use super::outbox::OutItem;
use super::requests::NS_PER_MS;
use super::rounds::{Backoff, Rounds};
use super::scout::Scout;
use super::service::Service;
use super::silence::{Silence, SilenceAction};
use super::urls::Endpoint;
use super::{ProtocolError, Settings};
use crate::errors::{Error, Kind};
use crate::wire::constants_gen::{
    CLIENT_AUTH_RETRY_MS, CLIENT_BACKOFF_RESET_MS, CLIENT_CONNECT_TIMEOUT_MS,
    CLIENT_CONNECT_TIMEOUT_SEVERAL_MS, CLIENT_EXTRA_ROUND_DELAY_MS, CLIENT_HANDSHAKE_TIMEOUT_MS,
    CLIENT_NO_LEADER_WAIT_MS,
};
use crate::wire::replies::Reply;
use crate::wire::requests as frames;
use std::borrow::Cow;
use std::net::SocketAddr;

/// The state of the link. Requests are sent only in `Ready`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkState {
    /// The client is not trying to connect, either because it has not been opened yet or because
    /// authentication failed. It connects on the next call or, if release or cancel requests are
    /// queued, when the retry timer fires.
    Idle,
    /// Waiting for the back-off delay to pass before trying the endpoints again.
    BackingOff,
    /// Waiting briefly before an extra round, which a follower's answer has earned.
    Pausing,
    /// Waiting for the look-up of a host name.
    Resolving,
    /// The driver is opening a connection, or the greeting has not been fully received.
    Connecting,
    /// The client has sent its hello frame and is waiting for the server's welcome frame.
    HelloSent,
    /// The client is connected to a node that does not know who the leader is. It waits briefly for
    /// the node to announce one in a leader (L) frame.
    Leaderless,
    /// The handshake is complete and the server accepts requests.
    Ready,
    /// Permanently closed.
    Ended,
}

/// A result that the link returns for the core to handle.
pub(super) enum LinkEvent<'a> {
    /// The server replied to a request or reported a lost ticket. The value borrows from the
    /// receive buffer.
    Reply(Reply<'a>),
    /// A server has accepted the client, so requests may be sent.
    Ready,
    /// An established connection was lost. The core must then call `schedule_reconnect`.
    Down(Error),
    /// The server sent an error and is about to close the connection.
    Refused { code: u8, text: String },
    /// The client failed to connect to any endpoint. If the cause is an authentication error, the
    /// core must call `pause_reconnects`.
    RoundFailed(Error),
}

pub(super) const KEEPALIVE_ECHO: u64 = 0;

pub(crate) struct Link {
    pub(super) alarm: Alarm,
    pub(super) outgoing: Vec<OutItem>,
    pub(super) rounds: Rounds,
    pub(super) names: Names,
    pub(super) backoff: Backoff,
    pub(super) state: LinkState,
    pub(super) serial: u64,
    /// The latest serial number, which may be a scout's.
    last_serial: u64,
    pub(super) identity: Identity,
    /// The bytes of a partially received frame.
    pub(super) partial_frame: Vec<u8>,
    pub(super) handshake: Handshake,
    /// The latest welcome.
    pub(super) welcome: Welcomed,
    /// The secret with which the client was last served.
    pub(super) served_secret: Option<Vec<u8>>,
    /// Whether this attempt uses `served_secret`, because a newer secret was refused.
    pub(super) falls_back: bool,
    pub(super) service: Service,
    pub(super) silence: Silence,
    pub(super) scout: Scout,
    ready_ns: i64,
    /// Whether any request has been answered on this connection.
    pub(super) has_replied: bool,
    /// Whether the next successful connection will be the first since the link was started.
    pub(super) first_connection: bool,
}

impl Link {
    pub(super) fn new(endpoints: Vec<Endpoint>, seed: [u8; 16]) -> Self {
        Self {
            alarm: Alarm::default(),
            outgoing: Vec::new(),
            service: Service::new(endpoints.len()),
            names: Names::new(&endpoints),
            rounds: Rounds::new(endpoints),
            backoff: Backoff::new(seed),
            state: LinkState::Idle,
            serial: 0,
            last_serial: 0,
            identity: Identity::default(),
            partial_frame: Vec::new(),
            handshake: Handshake::default(),
            welcome: Welcomed::default(),
            served_secret: None,
            falls_back: false,
            silence: Silence::default(),
            scout: Scout::default(),
            ready_ns: 0,
            has_replied: false,
            first_connection: false,
        }
    }

    /// Says why the round has failed. If no server has ever served the client, a missing URL may be
    /// the cause.
    pub(super) fn round_error(&self, settings: &Settings) -> Error {
        let hint = if settings.is_url_unset && self.served_secret.is_none() {
            "; TICKETING_URL is unset, so the client tried the default address"
        } else {
            ""
        };
        self.rounds.result(hint)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.state == LinkState::Ready
    }

    /// Returns whether a connection is open or being opened.
    pub(super) fn exists(&self) -> bool {
        use LinkState::{Connecting, HelloSent, Leaderless, Ready, Resolving};
        matches!(
            self.state,
            Resolving | Connecting | HelloSent | Leaderless | Ready
        )
    }

    pub(super) fn take_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    pub(super) fn is_scout(&self, serial: u64) -> bool {
        self.scout.serial == Some(serial)
    }

    fn is_current(&self, serial: u64) -> bool {
        serial == self.serial && self.exists()
    }

    /// Returns the host name whose look-up the link's own attempt waits for.
    fn awaited(&self) -> Option<&str> {
        let host = self.rounds.endpoint()?.name();
        host.filter(|_| self.state == LinkState::Resolving)
    }

    fn is_at_kept_address(&self) -> bool {
        let attempt = self.rounds.current();
        attempt.is_some_and(|attempt| self.names.is_kept(attempt))
    }

    /// Makes the last answer for the attempt's host name the next addresses to try.
    fn queue_answer(&mut self) {
        if let Some((host, endpoint)) = self.awaited().zip(self.rounds.endpoint().cloned()) {
            let addresses = self.names.answer(host);
            self.rounds.resolved(&endpoint, addresses);
        }
    }

    fn queue_kept_addresses(&mut self) {
        self.service.has_guessed = true;
        self.queue_answer();
    }

    pub(super) fn address(&self) -> String {
        self.rounds
            .endpoint()
            .map_or_else(|| "no server".into(), Endpoint::to_string)
    }

    /// Returns whether the link is in a back-off period that ends after `deadline_ns`.
    pub(super) fn next_round_is_late(&self, deadline_ns: i64) -> bool {
        self.state == LinkState::BackingOff && self.alarm.due_ns() > deadline_ns
    }

    fn connect_ms(&self) -> u32 {
        if self.rounds.has_alternatives() {
            CLIENT_CONNECT_TIMEOUT_SEVERAL_MS
        } else {
            CLIENT_CONNECT_TIMEOUT_MS
        }
    }
}

/// A view of the link and the core state that it needs. It can't change requests or tickets, so
/// anything that affects them is returned to the core as [`LinkEvent`].
pub(super) struct LinkContext<'a> {
    pub(super) link: &'a mut Link,
    pub(super) settings: &'a Settings,
    pub(super) deadlines: &'a mut Deadlines,
    pub(super) effects: &'a mut Vec<Effect>,
    pub(super) holds_tickets: bool,
}

impl LinkContext<'_> {
    // Methods called by the rest of the core.

    /// Starts connecting, unless the client is already connected or trying to connect.
    pub(super) fn start_link(&mut self, now_ns: i64) {
        if self.link.state == LinkState::Idle {
            self.link.backoff.reset();
            self.link.first_connection = true;
            self.schedule_round(now_ns);
        }
    }

    /// Resets the back-off, and starts a round at once unless one is under way.
    pub(super) fn reconnect_now(&mut self, now_ns: i64) {
        self.link.backoff.reset();
        if !self.link.exists() && self.link.state != LinkState::Ended {
            self.schedule_round(now_ns);
        }
    }

    /// Drops the connection. The client then carries on as if the connection had failed.
    #[must_use]
    pub(super) fn drop_connection(
        &mut self,
        reason: &str,
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        self.close_with_error(Error::new(Kind::Connection, reason), now_ns)
    }

    /// Switches to another endpoint because this server is not serving requests.
    #[must_use]
    pub(super) fn not_serving(&mut self, reason: &str, now_ns: i64) -> Option<LinkEvent<'static>> {
        self.link.rounds.does_not_lead();
        self.drop_connection(reason, now_ns)
    }

    /// Drops the connection because the server violated the protocol.
    #[must_use]
    pub(super) fn on_protocol_error(
        &mut self,
        violation: ProtocolError,
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        self.close_with_error(violation.into(), now_ns)
    }

    /// Schedules a reconnect after the connection is lost, unless the core has closed the link.
    pub(super) fn schedule_reconnect(&mut self, now_ns: i64) {
        if self.link.state == LinkState::BackingOff {
            self.schedule_round(now_ns);
        }
    }

    /// Suspends connection attempts after an auth error. If `retry` is set, they resume after a
    /// delay.
    pub(super) fn pause_reconnects(&mut self, retry: bool, now_ns: i64) {
        if self.link.state == LinkState::BackingOff {
            self.link.state = LinkState::Idle;
            if retry {
                self.set_link_deadline(now_ns + i64::from(CLIENT_AUTH_RETRY_MS) * NS_PER_MS);
            }
        }
    }

    /// Closes the link permanently.
    pub(super) fn close_link(&mut self) {
        self.stop_scouting();
        if self.link.exists() {
            self.effects.push(Effect::Disconnect {
                serial: self.link.serial,
            });
        }
        self.link.state = LinkState::Ended;
        self.link.outgoing.clear();
        self.deadlines.clear(&mut self.link.alarm);
        self.deadlines.clear(&mut self.link.names.alarm);
    }

    // Events reported by the driver.

    /// Waits for the look-up of the attempt's host name, which has its own time limit.
    pub(super) fn resolving(&mut self, serial: u64, now_ns: i64) {
        let link = &mut *self.link;
        if link.is_scout(serial) {
            self.scout_resolving(now_ns);
        } else if serial == link.serial
            && link.state == LinkState::Connecting
            && let Some(host) = link.rounds.endpoint().and_then(Endpoint::name)
        {
            link.state = LinkState::Resolving;
            let due_ns = link.names.look_up(host, self.effects, now_ns);
            self.set_link_deadline(due_ns);
        }
    }

    /// Tries the addresses of the host name, one after the other.
    #[must_use]
    pub(super) fn resolved(
        &mut self,
        host: &str,
        addresses: &[SocketAddr],
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        let skipped = self.end_look_up(host, addresses, now_ns);
        if self.link.awaited() != Some(host) {
            return self.use_late_answer(&skipped?, addresses, now_ns);
        }
        self.link.queue_answer();
        self.try_next(now_ns)
    }

    /// Handles a failed look-up. The name may be gone with its node, whose old address would be
    /// silent. So the other nodes get a round before the client tries that address.
    #[must_use]
    pub(super) fn not_resolved(
        &mut self,
        host: &str,
        error: Error,
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        self.end_look_up(host, &[], now_ns);
        if self.link.awaited() != Some(host) {
            return None;
        }
        if self.link.names.is_trusted && self.link.names.has_round_failed {
            self.link.queue_kept_addresses();
        }
        self.on_connection_lost(error, now_ns)
    }

    /// Called when the transport has failed or closed.
    #[must_use]
    pub(super) fn disconnected(
        &mut self,
        serial: u64,
        error: Error,
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        if self.link.is_scout(serial) {
            self.scout_next(now_ns);
        }
        if !self.link.is_current(serial) {
            return None;
        }
        self.on_connection_lost(error, now_ns)
    }

    /// Accepts received bytes, unless they came from an earlier connection.
    ///
    /// Returns the bytes to pass to `next_event`. They are copied only if they have to be appended
    /// to a partially received frame.
    pub(super) fn receive<'a>(
        &mut self,
        serial: u64,
        data: &'a [u8],
        now_ns: i64,
    ) -> Cow<'a, [u8]> {
        if !self.link.is_current(serial) {
            return Cow::Borrowed(&[]);
        }
        self.link.silence.received_ns = now_ns;
        if self.link.silence.is_scouting {
            self.stop_scouting();
            self.set_silence_deadline();
        }
        if self.link.partial_frame.is_empty() {
            return Cow::Borrowed(data);
        }
        self.link.partial_frame.extend_from_slice(data);
        Cow::Owned(std::mem::take(&mut self.link.partial_frame))
    }

    /// Consumes input until there is a result for the core to handle. Returns `None` if no input is
    /// left, or if the input came from a connection that has since been dropped.
    pub(super) fn next_event<'a>(
        &mut self,
        serial: u64,
        unread: &mut &'a [u8],
        now_ns: i64,
    ) -> Option<LinkEvent<'a>> {
        while !unread.is_empty() && self.link.is_current(serial) {
            let read = if self.link.state == LinkState::Connecting {
                self.read_greeting(unread, now_ns)
            } else {
                self.read_next_frame(unread, now_ns)
            };
            if let Some(event) =
                read.unwrap_or_else(|violation| self.on_protocol_error(violation, now_ns))
            {
                return Some(event);
            }
        }
        None
    }

    /// Called when the link's deadline is reached. `awaits_reply` says whether any request is
    /// unanswered.
    #[must_use]
    pub(super) fn on_deadline(
        &mut self,
        awaits_reply: bool,
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        self.deadlines.clear(&mut self.link.alarm);
        let why = match self.link.state {
            LinkState::BackingOff => {
                self.link.rounds.begin();
                return self.try_next(now_ns);
            }
            LinkState::Pausing => return self.try_next(now_ns),
            LinkState::Ready => return self.watch_silence(awaits_reply, now_ns),
            LinkState::Idle => {
                self.start_link(now_ns);
                return None;
            }
            LinkState::Resolving => return self.stop_resolving(now_ns),
            LinkState::Connecting => format!(
                "no greeting within {} ms (check the port, and whether it speaks TLS: use ticketings:// \
                 if it does; a service mesh must treat the port as plain TCP)",
                self.link.connect_ms()
            ),
            LinkState::HelloSent => format!("no welcome within {CLIENT_HANDSHAKE_TIMEOUT_MS} ms"),
            LinkState::Leaderless => "the node has no known leader".into(),
            LinkState::Ended => return None,
        };
        self.link.rounds.timed_out();
        self.close_with_error(Error::new(Kind::Connection, why), now_ns)
    }

    pub(super) fn set_link_deadline(&mut self, due_ns: i64) {
        self.deadlines
            .set(&mut self.link.alarm, Owner::Link, due_ns);
    }

    // Connection attempts.

    fn end_look_up(
        &mut self,
        host: &str,
        addresses: &[SocketAddr],
        now_ns: i64,
    ) -> Option<Endpoint> {
        let skipped = self.link.names.ended(host, addresses, now_ns);
        if self.link.scout.awaited.as_deref() == Some(host) {
            self.scout_next(now_ns);
        }
        skipped
    }

    /// Ends an attempt whose look-up is taking too long.
    #[must_use]
    fn stop_resolving(&mut self, now_ns: i64) -> Option<LinkEvent<'static>> {
        let link = &mut *self.link;
        if link.names.is_trusted {
            link.names.skip(link.rounds.endpoint()?);
            link.queue_kept_addresses();
        } else {
            link.rounds.timed_out();
        }
        let limit_ms = link.names.limit_ms();
        let why = format!("the name was not resolved within {limit_ms} ms");
        self.drop_connection(&why, now_ns)
    }

    /// Tries a name's new addresses next, although the attempt that asked for them is over.
    #[must_use]
    fn use_late_answer(
        &mut self,
        endpoint: &Endpoint,
        addresses: &[SocketAddr],
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        let link = &mut *self.link;
        if matches!(link.state, LinkState::BackingOff | LinkState::Pausing) {
            link.rounds.begin();
            link.rounds.resolved(endpoint, addresses);
            return self.try_next(now_ns);
        }
        link.rounds.resolved(endpoint, addresses);
        if link.state == LinkState::Connecting && link.is_at_kept_address() {
            return self.drop_connection("a look-up has found newer addresses", now_ns);
        }
        None
    }

    fn schedule_round(&mut self, now_ns: i64) {
        let delay_ns = self.link.backoff.next_ns();
        self.link.state = LinkState::BackingOff;
        if delay_ns > 0 {
            self.set_link_deadline(now_ns + delay_ns);
            return;
        }
        self.link.rounds.begin();
        let event = self.try_next(now_ns);
        debug_assert!(event.is_none(), "a new round always has an endpoint");
    }

    #[must_use]
    fn try_next(&mut self, now_ns: i64) -> Option<LinkEvent<'static>> {
        let Some(attempt) = self.link.rounds.next() else {
            if self.link.rounds.begin_extra() {
                self.link.state = LinkState::Pausing;
                self.set_link_deadline(now_ns + i64::from(CLIENT_EXTRA_ROUND_DELAY_MS) * NS_PER_MS);
                return None;
            }
            if self.link.service.on_round_failed(now_ns) {
                self.link.rounds.begin();
                return self.try_next(now_ns);
            }
            self.link.state = LinkState::Idle;
            self.deadlines.clear(&mut self.link.alarm);
            self.link.names.has_round_failed = true;
            if self.link.names.awaits_answer(now_ns) {
                self.schedule_round(now_ns);
                return None;
            }
            return Some(self.end_round(now_ns));
        };
        let link = &mut self.link;
        link.serial = link.take_serial();
        link.state = LinkState::Connecting;
        link.outgoing.clear();
        link.partial_frame = Vec::new();
        link.handshake = Handshake::default();
        link.has_replied = false;
        link.falls_back = false;
        let (serial, due_ns) = (
            link.serial,
            now_ns + i64::from(link.connect_ms()) * NS_PER_MS,
        );
        self.set_link_deadline(due_ns);
        self.effects.push(Effect::Connect { serial, attempt });
        None
    }

    fn end_round(&mut self, now_ns: i64) -> LinkEvent<'static> {
        let error = self.link.round_error(self.settings);
        if error.kind() == Kind::Auth {
            self.link.state = LinkState::BackingOff; // The cancels that are queued now must not begin a round.
        } else {
            self.schedule_round(now_ns);
        }
        LinkEvent::RoundFailed(error)
    }

    /// Closes the connection from the client side.
    #[must_use]
    pub(super) fn close_with_error(
        &mut self,
        error: Error,
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        self.effects.push(Effect::Disconnect {
            serial: self.link.serial,
        });
        self.on_connection_lost(error, now_ns)
    }

    /// Cleans up after a connection closes. If the connection was ready for requests, reports it as
    /// lost. Otherwise, records the failure and tries the next endpoint.
    #[must_use]
    fn on_connection_lost(&mut self, mut error: Error, now_ns: i64) -> Option<LinkEvent<'static>> {
        self.deadlines.clear(&mut self.link.alarm);
        if self.link.state != LinkState::Ready {
            let link = &mut *self.link;
            let is_new_secret = link
                .served_secret
                .as_ref()
                .is_some_and(|served| *served != link.handshake.secret);
            let falls_back = is_new_secret && error.kind() == Kind::Auth;
            if !falls_back && error.kind() == Kind::Auth && link.is_at_kept_address() {
                link.names.is_trusted = false; // The address may be a stranger's by now.
                error = Error::new(Kind::Connection, error.text());
            }
            link.rounds.failed(error);
            if falls_back {
                link.rounds.repeat();
            }
            let event = self.try_next(now_ns);
            self.link.falls_back = falls_back;
            return event;
        }
        self.stop_scouting();
        let link = &mut self.link;
        link.state = LinkState::BackingOff;
        link.outgoing.clear();
        link.rounds.lost();
        link.names.lost();
        if now_ns - link.ready_ns >= i64::from(CLIENT_BACKOFF_RESET_MS) * NS_PER_MS {
            link.backoff.reset();
        } else if link.has_replied {
            link.backoff.shorten();
        }
        Some(LinkEvent::Down(error))
    }

    pub(super) fn become_ready(&mut self, now_ns: i64) {
        let link = &mut self.link;
        link.state = LinkState::Ready;
        if link.first_connection {
            link.first_connection = false;
            link.backoff.reset();
        }
        link.ready_ns = now_ns;
        self.set_silence_deadline();
    }

    pub(super) fn wait_for_leader(&mut self, now_ns: i64) {
        self.link.state = LinkState::Leaderless;
        self.set_link_deadline(now_ns + i64::from(CLIENT_NO_LEADER_WAIT_MS) * NS_PER_MS);
    }

    // Keep-alives and the idle timeout.

    pub(super) fn set_silence_deadline(&mut self) {
        let due_ns = self.link.silence.next_due_ns();
        self.set_link_deadline(due_ns);
    }

    #[must_use]
    fn watch_silence(&mut self, awaits_reply: bool, now_ns: i64) -> Option<LinkEvent<'static>> {
        match self.link.silence.poll(awaits_reply, now_ns) {
            SilenceAction::Wait => {}
            SilenceAction::Ping => self
                .link
                .outgoing
                .push(OutItem::Frame(frames::ping(KEEPALIVE_ECHO))),
            SilenceAction::Scout => self.start_scouting(now_ns),
            SilenceAction::Dead => {
                let silent = super::ending::duration(now_ns - self.link.silence.received_ns);
                return self.drop_connection(&format!("nothing received for {silent:?}"), now_ns);
            }
        }
        self.set_silence_deadline();
        None
    }
}
