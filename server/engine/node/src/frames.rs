//! The client protocol's frames that the lock table doesn't handle: errors that end a connection,
//! and the handshake. That is the server's *greeting*, the client's *hello* and the server's
//! *welcome*. The last two each prove the secret with a MAC.

use ring::hmac;
use ticketing_table::constants_gen::*;
use ticketing_table::wire;

use crate::dispatcher::Secret;

/// The first protocol version with limits, `inspect` and labels in UTF-8.
pub const SHARING_PROTOCOL: u8 = 5;
pub const NONCE_BYTES: usize = 16;
pub type Greeting = [u8; GREETING_BYTES];

// The offsets of the fields in a hello's body, which starts with the version.
const CLIENT_AT: usize = 1;
const NUMBER_AT: usize = CLIENT_AT + 8;
const NONCE_AT: usize = NUMBER_AT + 4;
const MAC_AT: usize = NONCE_AT + CLIENT_NONCE_BYTES;
const LABEL_AT: usize = MAC_AT + CLIENT_MAC_BYTES;
/// The offset of what follows the lease in an acquire request: the keys of a set, or the limit.
const TAIL_AT: usize = 16;

/// An error that ends a connection.
pub struct Refusal {
    pub code: u8,
    pub text: String,
    /// The request that caused the error, or 0.
    pub request_id: u64,
}

impl Refusal {
    pub fn new(code: u8, text: impl Into<String>) -> Self {
        Refusal {
            code,
            text: text.into(),
            request_id: 0,
        }
    }

    pub fn frame(&self) -> Vec<u8> {
        let mut frame = Vec::new();
        wire::error(&mut frame, self.code, &self.text, self.request_id);
        frame
    }

    /// Read an error frame that the lock table wrote: a request id of 8 bytes, a code and a text.
    pub fn of_frame(frame: &[u8]) -> Self {
        let body = &frame[HEADER_BYTES..];
        Refusal {
            code: body[8],
            text: String::from_utf8_lossy(&body[9..]).into(),
            request_id: wire::u64_at(body, 0),
        }
    }
}

/// What a server says about itself and its cluster in a handshake.
pub struct Authority {
    /// One of the protocol's `MODE_` constants.
    pub mode: u8,
    /// The node's position in `--cluster`, or `SLOT_STANDALONE`.
    pub slot: u8,
    /// One of the protocol's `ROLE_` constants.
    pub role: u8,
    pub fingerprint: [u8; FINGERPRINT_BYTES],
    /// The leader's address, or nothing if it is unknown.
    pub leader: Vec<u8>,
}

impl Authority {
    pub const STANDALONE: Authority = Authority {
        mode: MODE_STANDALONE,
        slot: SLOT_STANDALONE,
        role: ROLE_STANDALONE,
        fingerprint: [0; FINGERPRINT_BYTES],
        leader: Vec::new(),
    };
}

fn frame(op: u8, body: &[&[u8]]) -> Vec<u8> {
    let body = body.concat();
    [&[op][..], &(body.len() as u16).to_be_bytes(), &body].concat()
}

/// Return the frame that asks a client to reconnect, to this address if it isn't empty.
pub fn leader(address: &[u8]) -> Vec<u8> {
    frame(REPLY_LEADER, &[address])
}

/// Return the only frame that a server may send unasked to no effect: no ticket has the token 0.
pub fn sign_of_life() -> Vec<u8> {
    frame(REPLY_DROPPED, &[&0_u64.to_be_bytes(), &[DROP_LEASE_OVER]])
}

pub fn greeting(authority: &Authority, nonce: &[u8]) -> Greeting {
    let fields = [
        PROTOCOL_VERSION_MIN,
        PROTOCOL_VERSION,
        authority.mode,
        authority.slot,
    ];
    [GREETING_MAGIC, &fields, nonce]
        .concat()
        .try_into()
        .expect("a nonce of 16 bytes")
}

/// The body of a well-formed hello.
pub struct Hello<'a>(&'a [u8]);

impl<'a> Hello<'a> {
    /// Return the hello at the start of `data` and the bytes after it, or None if it is incomplete.
    pub fn read(data: &'a [u8]) -> Result<Option<(Self, &'a [u8])>, Refusal> {
        let bad = |text: &str| Err(Refusal::new(ERROR_BAD_FRAME, text));
        // These are the first bytes of a PROXY protocol header, in its versions 1 and 2.
        if matches!(data.first(), Some(b'P' | b'\r')) {
            return bad(
                "op must be H (hello); if a load balancer sends PROXY protocol, turn it off",
            );
        }
        if data.first().is_some_and(|&op| op != OP_HELLO) {
            return bad("op must be H (hello) before the welcome");
        }
        let Some((length, rest)) = split_header(data) else {
            return Ok(None);
        };
        let (low, high) = (LABEL_AT + LABEL_BYTES_MIN, LABEL_AT + LABEL_BYTES_MAX);
        if !(low..=high).contains(&length) {
            return bad(&format!("length of hello must be {low} to {high}"));
        }
        if rest
            .first()
            .is_some_and(|version| !(PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION).contains(version))
        {
            let text = format!("version must be {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION}");
            return Err(Refusal::new(ERROR_BAD_VERSION, text));
        }
        let Some((body, after)) = rest.split_at_checked(length) else {
            return Ok(None);
        };
        let label = &body[LABEL_AT..];
        if body[0] < SHARING_PROTOCOL && !label.iter().all(u8::is_ascii_graphic) {
            return bad("label must be printable ASCII without spaces");
        }
        if !std::str::from_utf8(label).is_ok_and(|text| !text.contains(char::is_control)) {
            return bad("label must be UTF-8 without control characters");
        }
        Ok(Some((Hello(body), after)))
    }

    pub fn version(&self) -> u8 {
        self.0[0]
    }

    pub fn client(&self) -> u64 {
        wire::u64_at(self.0, CLIENT_AT)
    }

    /// The number that the client gave to this connection.
    pub fn number(&self) -> u32 {
        wire::u32_at(self.0, NUMBER_AT)
    }

    pub fn label(&self) -> String {
        String::from_utf8_lossy(&self.0[LABEL_AT..]).into()
    }

    /// Return the secret that made the MAC. Every secret is checked in constant time, so that the
    /// time reveals nothing about them.
    pub fn secret<'s>(&self, greeting: &Greeting, secrets: &'s [Secret]) -> Option<&'s Secret> {
        let covered = [
            MAC_CONTEXT_CLIENT,
            greeting,
            &self.0[..MAC_AT],
            &self.0[LABEL_AT..],
        ]
        .concat();
        let fits = |secret: &Secret| {
            hmac::verify(&key(secret), &covered, &self.0[MAC_AT..LABEL_AT]).is_ok()
        };
        let mut found = None;
        for secret in secrets {
            if fits(secret) {
                found = Some(secret);
            }
        }
        found
    }

    pub fn welcome(
        &self,
        greeting: &Greeting,
        secret: &Secret,
        authority: &Authority,
        keepalive_s: u16,
    ) -> Vec<u8> {
        let fields = [
            &[authority.role][..],
            &keepalive_s.to_be_bytes(),
            &authority.fingerprint,
        ]
        .concat();
        let covered = [
            MAC_CONTEXT_SERVER,
            greeting,
            &self.0[NONCE_AT..MAC_AT],
            &fields,
            &authority.leader,
        ]
        .concat();
        frame(
            REPLY_WELCOME,
            &[
                &fields,
                hmac::sign(&key(secret), &covered).as_ref(),
                &authority.leader,
            ],
        )
    }
}

fn key(secret: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &secret.value)
}

/// Return the length in a frame's header, and the bytes after the header.
fn split_header(data: &[u8]) -> Option<(usize, &[u8])> {
    let (&[_, high, low], rest) = data.split_first_chunk()?;
    Some((u16::from_be_bytes([high, low]).into(), rest))
}

/// Say what is wrong with the frame at the start of `data`, which the lock table found invalid.
pub fn explain(data: &[u8], may_share: bool) -> Refusal {
    let bad = |text: String| Refusal::new(ERROR_BAD_FRAME, text);
    let op = data[0];
    let bounds = client_body_bytes(op).filter(|_| may_share || !wire::is_sharing_op(op));
    let ops = if may_share {
        "A S R X C P M Q"
    } else {
        "A S R X C P"
    };
    let (Some((low, high)), Some((length, rest))) = (bounds, split_header(data)) else {
        return bad(format!("op must be one of H {ops} (got 0x{op:02X})"));
    };
    let name = match op {
        OP_HELLO => {
            return bad(format!(
                "op must be one of {ops} after the welcome (got a second H)"
            ));
        }
        OP_ACQUIRE => "acquire",
        OP_ACQUIRE_SET => "acquire_set",
        OP_ACQUIRE_LIMITED => "acquire_limited",
        OP_INSPECT => "inspect",
        OP_RELEASE => "release",
        OP_EXTEND => "extend",
        OP_CANCEL => "cancel",
        _ => "ping",
    };
    if !(low..=high).contains(&length) {
        return bad(format!(
            "length of {name} must be {low} to {high} (got {length})"
        ));
    }
    let text = if op == OP_ACQUIRE_LIMITED {
        format!(
            "limit must be {HOLDER_LIMIT_MIN} to {HOLDER_LIMIT_SHARED} (got {})",
            wire::u16_at(rest, TAIL_AT)
        )
    } else {
        explain_keys(rest[TAIL_AT], &rest[TAIL_AT + 1..length])
    };
    Refusal {
        request_id: wire::u64_at(rest, 0),
        ..bad(text)
    }
}

fn explain_keys(count: u8, mut rest: &[u8]) -> String {
    if !(SET_KEYS_MIN..=SET_KEYS_MAX).contains(&count.into()) {
        return format!("keys must be {SET_KEYS_MIN} to {SET_KEYS_MAX} (got {count})");
    }
    let mut before: &[u8] = b"";
    for place in 1..=count {
        let Some((&length, more)) = rest.split_first() else {
            return format!("keys: the body ends before key {place} of {count}");
        };
        if !(KEY_BYTES_MIN..=KEY_BYTES_MAX).contains(&length.into()) {
            return format!(
                "keys: key {place} must have {KEY_BYTES_MIN} to {KEY_BYTES_MAX} bytes (got \
                 {length})"
            );
        }
        let Some((key, after)) = more.split_at_checked(length.into()) else {
            return format!("keys: the body ends inside key {place} of {count}");
        };
        if key <= before {
            return format!(
                "keys must be in ascending order (check keys {} and {place})",
                place - 1
            );
        }
        before = key;
        rest = after;
    }
    format!("keys: {} more bytes after the last key", rest.len())
}
