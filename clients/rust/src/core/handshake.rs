//! Handles the handshake (greeting, hello and welcome) and other connection-level frames.

use super::arguments::sanitised;
use super::link::{KEEPALIVE_ECHO, LinkContext, LinkEvent, LinkState};
use super::outbox::OutItem;
use super::replies::describe_error;
use super::requests::NS_PER_MS;
use super::silence::Silence;
use super::urls::{Endpoint, parse_address};
use super::{ProtocolError, Settings};
use crate::errors::{Error, Kind};
use crate::wire::constants_gen::{
    CLIENT_HANDSHAKE_TIMEOUT_MS, ERROR_AUTH_FAILED, ERROR_NOT_SERVING, ERROR_TAKEN_OVER,
    FINGERPRINT_BYTES, GREETING_BYTES, PROTOCOL_VERSION, REPLY_ERROR, REPLY_LEADER, REPLY_PING,
    REPLY_WELCOME, ROLE_FOLLOWER, ROLE_LEADER, ROLE_STANDALONE, ROLE_UNKNOWN, error,
};
use crate::wire::handshake::{Greeting, Hello, Welcome, client_nonce};
use crate::wire::replies::{Reply, check_error_code, check_welcome, frame_size};

/// TLS record types. If the first byte received is one of these values, the server is using TLS.
const TLS_RECORDS: [u8; 2] = [0x15, 0x16];

/// What a server has said about itself, with a valid proof.
#[derive(Default)]
pub(super) struct Welcomed {
    pub(super) role: u8,
    keepalive_s: u16,
    pub(super) fingerprint: [u8; FINGERPRINT_BYTES],
    pub(super) leader: Option<Endpoint>,
}

/// What all of a client's hellos share, including its scouts'.
#[derive(Default)]
pub(super) struct Identity {
    /// What greetings have changed in a random id.
    id_mask: u64,
    /// Whether the next greeting leaves the id as it is.
    is_id_settled: bool,
    pub(super) hellos: u32,
}

impl Identity {
    /// Counts the hello that answers this greeting.
    fn count_hello(&mut self, settings: &Settings, greeting: &[u8]) {
        if settings.has_random_id && !self.is_id_settled {
            // Copies from one snapshot have the same random numbers, but get different nonces.
            let end = greeting.last_chunk().expect("a complete greeting");
            self.id_mask ^= u64::from_be_bytes(*end);
        }
        self.is_id_settled = true;
        self.hellos += 1;
    }
}

/// The client's side of one connection's handshake.
#[derive(Default)]
pub(super) struct Handshake {
    received: Vec<u8>,
    pub(super) greeting: Option<Greeting>,
    nonce: [u8; 16],
    /// The secret that the hello was made with.
    pub(super) secret: Vec<u8>,
}

impl Handshake {
    /// Buffers the server's greeting, and returns it once it is complete. Advances `data` past the
    /// bytes consumed.
    pub(super) fn read_greeting(&mut self, data: &mut &[u8]) -> Result<Option<Greeting>, Error> {
        let taken = data.len().min(GREETING_BYTES - self.received.len());
        self.received.extend_from_slice(&data[..taken]);
        *data = &data[taken..];
        if !Greeting::may_begin(&self.received) {
            let hint = if TLS_RECORDS.contains(&self.received[0]) {
                " (it speaks TLS: use ticketings://)"
            } else {
                ""
            };
            return Err(
                ProtocolError::new(format!("no greeting from a ticketing server{hint}")).into(),
            );
        }
        if self.received.len() < GREETING_BYTES {
            return Ok(None);
        }
        let greeting = Greeting::parse(&self.received).map_err(ProtocolError::from)?;
        if !greeting.speaks_our_version() {
            let text = format!(
                "no common version: the server speaks {} to {}, this client {PROTOCOL_VERSION}",
                greeting.min_version(),
                greeting.max_version()
            );
            return Err(Error::new(Kind::Protocol, text));
        }
        self.greeting = Some(greeting);
        Ok(self.greeting)
    }

    /// Returns the frame that answers the greeting.
    pub(super) fn hello(
        &mut self,
        settings: &Settings,
        secret: Vec<u8>,
        identity: &mut Identity,
    ) -> Vec<u8> {
        identity.count_hello(settings, &self.received);
        self.nonce = client_nonce(&settings.seed, u64::from(identity.hellos));
        self.secret = secret;
        let hello = Hello {
            version: PROTOCOL_VERSION,
            client_id: settings.client_id ^ identity.id_mask,
            connection: identity.hellos,
            client_nonce: &self.nonce,
            label: settings.label.as_bytes(),
        };
        hello.frame(&self.secret, &self.received)
    }

    /// Authenticates the server, and checks the fields of its welcome.
    pub(super) fn check_welcome(
        &self,
        settings: &Settings,
        reply: &Reply<'_>,
    ) -> Result<Welcomed, Error> {
        let (role, keepalive_s) = (reply.code, reply.keepalive_s);
        let welcome = Welcome {
            role,
            keepalive_s,
            fingerprint: reply.fingerprint,
            leader: reply.tail,
        };
        if !welcome.is_proven(&self.secret, &self.received, &self.nonce, reply.proof) {
            return Err(Error::new(
                Kind::Auth,
                "the server can't prove it knows the shared secret",
            ));
        }
        if settings
            .fingerprint
            .is_some_and(|pinned| pinned != reply.fingerprint)
        {
            let hex: String = reply
                .fingerprint
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect();
            let text = format!("the server belongs to another cluster: its fingerprint is {hex}");
            return Err(Error::new(Kind::Auth, text));
        }
        check_welcome(role, keepalive_s).map_err(ProtocolError::from)?;
        let leader = leader_endpoint(reply.tail)?;
        if role == ROLE_FOLLOWER && leader.is_none() {
            return Err(ProtocolError::new("a follower did not name a leader").into());
        }
        let fingerprint = reply
            .fingerprint
            .try_into()
            .map_err(|_| ProtocolError::new("a fingerprint of the wrong size"))?;
        Ok(Welcomed {
            role,
            keepalive_s,
            fingerprint,
            leader,
        })
    }
}

/// The result of reading a greeting or a frame. It is `Ok(None)` if the core has nothing to do.
type Read<'a> = Result<Option<LinkEvent<'a>>, ProtocolError>;

impl LinkContext<'_> {
    /// Reads the server's greeting and, once it is complete, queues the hello frame.
    pub(super) fn read_greeting(&mut self, data: &mut &[u8], now_ns: i64) -> Read<'static> {
        let link = &mut *self.link;
        match link.handshake.read_greeting(data) {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(None),
            Err(error) => return Ok(self.close_with_error(error, now_ns)),
        }
        let secret = link
            .served_secret
            .as_ref()
            .filter(|_| link.falls_back)
            .unwrap_or(&self.settings.secret);
        let hello = link
            .handshake
            .hello(self.settings, secret.clone(), &mut link.identity);
        link.outgoing.push(OutItem::Frame(hello));
        link.state = LinkState::HelloSent;
        self.set_link_deadline(now_ns + i64::from(CLIENT_HANDSHAKE_TIMEOUT_MS) * NS_PER_MS);
        Ok(None)
    }

    /// Consumes the first frame in `data`, or buffers the frame if it is incomplete.
    pub(super) fn read_next_frame<'a>(&mut self, data: &mut &'a [u8], now_ns: i64) -> Read<'a> {
        let Some((frame, after)) = frame_size(data)?.and_then(|size| data.split_at_checked(size))
        else {
            self.link.partial_frame = std::mem::take(data).to_vec();
            return Ok(None);
        };
        *data = after;
        self.read_frame(&Reply::parse(frame), now_ns)
    }

    fn read_frame<'a>(&mut self, reply: &Reply<'a>, now_ns: i64) -> Read<'a> {
        let state = self.link.state;
        match (reply.op, state) {
            (REPLY_ERROR, _) => self.read_refusal(reply, now_ns),
            (REPLY_WELCOME, LinkState::HelloSent) => Ok(self.on_welcome(reply, now_ns)),
            (REPLY_LEADER, LinkState::Ready | LinkState::Leaderless) => {
                self.on_redirect(reply.tail, now_ns)
            }
            (REPLY_PING, LinkState::Ready) if reply.id == KEEPALIVE_ECHO => {
                if self.link.silence.pinged_ns.take().is_none() {
                    return Err(ProtocolError::new("a reply to a ping that was not sent"));
                }
                self.set_silence_deadline(); // The next ping may be due before the old deadline.
                Ok(None)
            }
            (_, LinkState::Ready) => Ok(Some(LinkEvent::Reply(*reply))),
            (op, state) => Err(ProtocolError::new(format!(
                "unexpected frame {} in the state {state:?}",
                char::from(op)
            ))),
        }
    }

    fn on_welcome(&mut self, reply: &Reply<'_>, now_ns: i64) -> Option<LinkEvent<'static>> {
        let link = &mut *self.link;
        link.welcome = match link.handshake.check_welcome(self.settings, reply) {
            Ok(welcome) => welcome,
            Err(error) => return self.close_with_error(error, now_ns),
        };
        link.rounds.welcomed = true;
        if link.welcome.role == ROLE_STANDALONE && link.service.expects_cluster {
            let reason = "it is a single server, but the URL has several endpoints; single servers don't \
                          exclude each other's holders, so list only one, or the nodes of one cluster";
            return self.drop_connection(reason, now_ns);
        }
        if !link.service.admits(&link.welcome, now_ns) {
            link.names.is_trusted = false; // Only fresh addresses may move the client.
            return self
                .drop_connection("it belongs to another service than this client's", now_ns);
        }
        let Welcomed {
            role, keepalive_s, ..
        } = link.welcome;
        if role == ROLE_UNKNOWN {
            self.wait_for_leader(now_ns);
            return None;
        }
        if let Some(leader) = &link.welcome.leader {
            link.rounds.leader_named(Some(leader.clone()));
            if role == ROLE_FOLLOWER {
                link.rounds.met_follower = true;
                let reason = format!("a follower whose leader is {leader}");
                return self.drop_connection(&reason, now_ns);
            }
        }
        link.service
            .served(&link.address(), &link.welcome, self.effects);
        link.names.served(role, self.deadlines, now_ns);
        link.silence = Silence::new(keepalive_s, role == ROLE_LEADER, now_ns);
        link.silence.returned_ns = link.served_secret.is_some().then_some(now_ns);
        link.served_secret = Some(link.handshake.secret.clone());
        self.become_ready(now_ns);
        Some(LinkEvent::Ready)
    }

    fn read_refusal<'a>(&mut self, reply: &Reply<'a>, now_ns: i64) -> Read<'a> {
        check_error_code(reply.code)?;
        let (name, kind, closes, _) = error(reply.code).unwrap_or(("", "", false, ""));
        let mut text = describe_error(reply.code, reply.tail);
        if self.link.is_ready() {
            if reply.id != 0 {
                return Ok(Some(LinkEvent::Reply(*reply)));
            }
            return if reply.code == ERROR_NOT_SERVING {
                Ok(self.not_serving(&text, now_ns))
            } else if closes {
                Ok(Some(LinkEvent::Refused {
                    code: reply.code,
                    text,
                }))
            } else {
                Err(ProtocolError::new(format!("{name} without a request")))
            };
        }
        // This hello has the client's highest number, so only a copy of the process can outrank it.
        // Another try with the same id would be granted that copy's tickets.
        if reply.code == ERROR_TAKEN_OVER && !self.holds_tickets {
            self.link.identity.is_id_settled = false;
        }
        let kind = match kind {
            "auth" => Kind::Auth,
            "protocol" => Kind::Protocol,
            _ => Kind::Connection,
        };
        if reply.code == ERROR_AUTH_FAILED {
            if self.settings.secret.is_empty() {
                text += " (no secret is set: use option secret, TICKETING_SECRET or TICKETING_SECRET_FILE)";
            } else {
                text += &format!(" (the secret came from {})", self.settings.secret_source);
            }
        }
        Ok(self.close_with_error(Error::new(kind, text), now_ns))
    }

    fn on_redirect(&mut self, leader: &[u8], now_ns: i64) -> Read<'static> {
        let named = leader_endpoint(leader)?;
        let to = named
            .as_ref()
            .map_or_else(|| "elsewhere".to_owned(), |leader| format!("to {leader}"));
        if named.is_some() && !self.link.is_ready() {
            self.link.service.has_leader(&self.link.welcome);
        }
        self.link.rounds.try_again(named.as_ref());
        self.link.rounds.leader_named(named);
        Ok(self.drop_connection(&format!("the server redirects clients {to}"), now_ns))
    }
}

/// Parses the leader address sent by a server. Returns `None` if the address is empty.
fn leader_endpoint(leader: &[u8]) -> Result<Option<Endpoint>, ProtocolError> {
    if leader.is_empty() {
        return Ok(None);
    }
    let named = std::str::from_utf8(leader)
        .ok()
        .and_then(|text| parse_address(text, None));
    match named {
        Some(named) => Ok(Some(named)),
        None => Err(ProtocolError::new(format!(
            "the leader {:?} is not host:port",
            sanitised(leader)
        ))),
    }
}
