//! Handles the handshake (greeting, hello and welcome) and other connection-level frames.

use super::arguments::sanitised;
use super::link::{LinkContext, LinkState, News, KEEPALIVE_ECHO};
use super::outbox::OutItem;
use super::replies::said;
use super::requests::NS_PER_MS;
use super::urls::{parse_address, Endpoint};
use super::Broken;
use crate::errors::{Error, Kind};
use crate::wire::constants_gen::{
    error, CLIENT_HANDSHAKE_TIMEOUT_MS, ERROR_AUTH_FAILED, ERROR_NOT_SERVING, GREETING_BYTES, PROTOCOL_VERSION,
    PROTOCOL_VERSION_MIN, REPLY_ERROR, REPLY_LEADER, REPLY_PING, REPLY_WELCOME, ROLE_FOLLOWER, ROLE_UNKNOWN,
};
use crate::wire::handshake::{client_nonce, Greeting, Hello, Welcome};
use crate::wire::replies::{check_error_code, check_welcome, frame_size, Reply};

/// TLS record types. If the first byte received is one of these values, the server is using TLS.
const TLS_RECORDS: [u8; 2] = [0x15, 0x16];

/// The result of reading a greeting or a frame. It is `Ok(None)` if the core has nothing to do.
type Read<'a> = Result<Option<News<'a>>, Broken>;

impl LinkContext<'_> {
    /// Buffers the server's greeting until it is complete, then replies with a hello frame.
    /// Advances `data` past the bytes consumed.
    pub(super) fn read_greeting(&mut self, data: &mut &[u8], now_ns: i64) -> Read<'static> {
        let link = &mut self.link;
        let taken = data.len().min(GREETING_BYTES - link.greeting.len());
        link.greeting.extend_from_slice(&data[..taken]);
        *data = &data[taken..];
        if !Greeting::may_begin(&link.greeting) {
            let hint = if TLS_RECORDS.contains(&link.greeting[0]) { " (it speaks TLS: use ticketings://)" } else { "" };
            return Err(Broken::new(format!("no greeting from a ticketing server{hint}")));
        }
        if link.greeting.len() < GREETING_BYTES {
            return Ok(None);
        }
        let greeting = Greeting::parse(&link.greeting)?;
        let Some(version) = greeting.common_version() else {
            let text = format!(
                "no common version: the server speaks {} to {}, this client {PROTOCOL_VERSION_MIN} to \
                 {PROTOCOL_VERSION}",
                greeting.min_version(),
                greeting.max_version()
            );
            return Ok(self.drop_link(Error::new(Kind::Protocol, text), now_ns));
        };
        link.version = version;
        link.hellos += 1;
        link.nonce = client_nonce(&self.settings.seed, u64::from(link.hellos));
        let hello = Hello {
            version,
            client_id: self.settings.client_id,
            connection: link.hellos,
            client_nonce: &link.nonce,
            label: self.settings.labels.for_version(version),
        };
        let frame = hello.frame(&self.settings.secret, &link.greeting);
        link.outgoing.push(OutItem::Frame(frame));
        link.state = LinkState::HelloSent;
        self.set_link_due(now_ns + i64::from(CLIENT_HANDSHAKE_TIMEOUT_MS) * NS_PER_MS);
        Ok(None)
    }

    /// Consumes the first frame in `data`, or buffers the frame if it is incomplete.
    pub(super) fn read_next_frame<'a>(&mut self, data: &mut &'a [u8], now_ns: i64) -> Read<'a> {
        let Some((frame, after)) = frame_size(data)?.and_then(|size| data.split_at_checked(size)) else {
            self.link.rest = std::mem::take(data).to_vec();
            return Ok(None);
        };
        *data = after;
        self.read_frame(&Reply::parse(frame), now_ns)
    }

    fn read_frame<'a>(&mut self, reply: &Reply<'a>, now_ns: i64) -> Read<'a> {
        let state = self.link.state;
        match (reply.op, state) {
            (REPLY_ERROR, _) => self.read_refusal(reply, now_ns),
            (REPLY_WELCOME, LinkState::HelloSent) => self.read_welcome(reply, now_ns),
            (REPLY_LEADER, LinkState::Ready | LinkState::Leaderless) => self.leader_moved(reply.tail, now_ns),
            (REPLY_PING, LinkState::Ready) if reply.id == KEEPALIVE_ECHO => {
                if !self.link.ping_unanswered {
                    return Err(Broken::new("a reply to a ping that was not sent"));
                }
                self.link.ping_unanswered = false;
                self.set_silence_deadline(); // The next ping may be due before the old deadline.
                Ok(None)
            }
            (_, LinkState::Ready) => Ok(Some(News::Reply(*reply))),
            (op, state) => Err(Broken::new(format!("unexpected frame {} in the state {state:?}", char::from(op)))),
        }
    }

    fn read_welcome(&mut self, reply: &Reply<'_>, now_ns: i64) -> Read<'static> {
        let welcome = Welcome {
            role: reply.code,
            keepalive_s: reply.keepalive_s,
            fingerprint: reply.fingerprint,
            leader: reply.tail,
        };
        if !welcome.is_proven(&self.settings.secret, &self.link.greeting, &self.link.nonce, reply.proof) {
            let text = "the server can't prove it knows the shared secret";
            return Ok(self.drop_link(Error::new(Kind::Auth, text), now_ns));
        }
        if self.settings.fingerprint.is_some_and(|pinned| pinned != reply.fingerprint) {
            let hex: String = reply.fingerprint.iter().map(|byte| format!("{byte:02x}")).collect();
            let text = format!("the server belongs to another cluster: its fingerprint is {hex}");
            return Ok(self.drop_link(Error::new(Kind::Auth, text), now_ns));
        }
        check_welcome(reply.code, reply.keepalive_s)?;
        let named = leader_endpoint(reply.tail)?;
        self.link.rounds.welcomed = true;
        self.set_keepalive(reply.keepalive_s);
        match (reply.code, named) {
            (ROLE_FOLLOWER, None) => Err(Broken::new("a follower did not name a leader")),
            (ROLE_FOLLOWER, Some(leader)) => {
                let text = format!("a follower whose leader is {leader}");
                self.link.rounds.met_follower = true;
                self.link.rounds.leader_named(Some(leader));
                Ok(self.drop_link(Error::new(Kind::Connection, text), now_ns))
            }
            (ROLE_UNKNOWN, _) => {
                self.wait_for_leader(now_ns);
                Ok(None)
            }
            (_, named) => {
                if named.is_some() {
                    self.link.rounds.leader_named(named);
                }
                self.become_ready(now_ns);
                Ok(Some(News::Ready))
            }
        }
    }

    fn read_refusal<'a>(&mut self, reply: &Reply<'a>, now_ns: i64) -> Read<'a> {
        check_error_code(reply.code)?;
        let (name, kind, closes, _) = error(reply.code).unwrap_or(("", "", false, ""));
        let mut text = said(reply.code, reply.tail);
        if self.link.is_ready() {
            if reply.id != 0 {
                return Ok(Some(News::Reply(*reply)));
            }
            return if reply.code == ERROR_NOT_SERVING {
                Ok(self.not_serving(&text, now_ns))
            } else if closes {
                Ok(Some(News::Refused { code: reply.code, text }))
            } else {
                Err(Broken::new(format!("{name} without a request")))
            };
        }
        let kind = match kind {
            "auth" => Kind::Auth,
            "protocol" => Kind::Protocol,
            _ => Kind::Connection,
        };
        if reply.code == ERROR_AUTH_FAILED {
            let advice = if self.settings.secret.is_empty() { "no secret is set: use" } else { "check" };
            text += &format!(" ({advice} option secret, TICKETING_SECRET or TICKETING_SECRET_FILE)");
        }
        Ok(self.drop_link(Error::new(kind, text), now_ns))
    }

    fn leader_moved(&mut self, leader: &[u8], now_ns: i64) -> Read<'static> {
        let named = leader_endpoint(leader)?;
        let to = named.as_ref().map_or_else(|| "elsewhere".to_owned(), |leader| format!("to {leader}"));
        self.link.rounds.try_again(named.as_ref());
        self.link.rounds.leader_named(named);
        Ok(self.reconnect(&format!("the server redirects clients {to}"), now_ns))
    }
}

/// Parses the leader address sent by a server. Returns `None` if the address is empty.
fn leader_endpoint(leader: &[u8]) -> Result<Option<Endpoint>, Broken> {
    if leader.is_empty() {
        return Ok(None);
    }
    let named = std::str::from_utf8(leader).ok().and_then(|text| parse_address(text, None));
    match named {
        Some(named) => Ok(Some(named)),
        None => Err(Broken::new(format!("the leader {:?} is not host:port", sanitised(leader)))),
    }
}
