//! Parses requests from version 4 and 5 frames and from log entries, and encodes replies.
//!
//! A frame is an op (1 byte), the length of the body (2 bytes) and the body. Integers are
//! big-endian. `spec/PROTOCOL.md` defines the bodies.

pub use crate::constants_gen::{
    HEADER_BYTES, OP_ACQUIRE as ACQUIRE, OP_ACQUIRE_LIMITED as ACQUIRE_LIMITED,
    OP_ACQUIRE_SET as ACQUIRE_SET, OP_CANCEL as CANCEL, OP_EXTEND as EXTEND, OP_INSPECT as INSPECT,
    OP_PING as PING, OP_RELEASE as RELEASE, REPLY_CANCELLED as CANCELLED, REPLY_DROPPED as DROPPED,
    REPLY_EXTENDED as EXTENDED, REPLY_GRANTED as GRANTED, REPLY_NOT_HELD as NOT_HELD,
    REPLY_OVERLOADED as OVERLOADED, REPLY_RELEASED as RELEASED, REPLY_TIMED_OUT as TIMED_OUT,
    SET_KEYS_MAX,
};
use crate::constants_gen::{
    HOLDER_LIMIT_MIN, KEY_BYTES_MAX, OP_HELLO, REPLY_ERROR, SET_KEYS_MIN, client_body_bytes,
};

// These codes are internal: no client sends or receives them.

/// A version 3 release request, which lists all of the ticket's keys.
pub const RELEASE_KEYS: u8 = 3;
pub const CONNECT: u8 = 1;
pub const DISCONNECT: u8 = 2;
pub const FORCE_RELEASE: u8 = 4;
/// The reply to a `RELEASE_KEYS` whose keys overlap the ticket's, but aren't the same.
pub const OTHER_KEYS: u8 = 1;

/// The size of the two 64-bit fields at the start of every request except ping and inspect.
const FIXED_BYTES: usize = 16;
pub const LEASE_BYTES: usize = 4;
pub const LIMIT_BYTES: usize = 2;

/// A parsed request. `tail` is the range of the payload that contains the key. For an extend
/// request, the lease comes before the key, and for an acquire_limited request, the limit does. For
/// a set, the range contains the key count and the keys.
#[derive(Clone, Copy)]
pub struct Command {
    pub op: u8,
    pub request_id: u64,
    /// The eight bytes after the request id: the wait and lease of an acquire, the token of a
    /// release or an extend, or the request id that a cancel names. For a connect, it is the client
    /// id.
    pub operand: u64,
    pub tail: (u32, u32),
}

impl Command {
    /// Return a command that has no arguments, such as a disconnect.
    pub fn bare(op: u8) -> Self {
        Command {
            op,
            request_id: 0,
            operand: 0,
            tail: (0, 0),
        }
    }

    /// The wait timeout of an acquire request. With 0, the request is never queued.
    #[inline(always)]
    pub fn wait_ms(&self) -> u32 {
        (self.operand >> 32) as u32
    }

    /// The lease of an acquire request.
    #[inline(always)]
    pub fn lease_ms(&self) -> u32 {
        self.operand as u32
    }

    pub fn tail<'a>(&self, payload: &'a [u8]) -> &'a [u8] {
        &payload[self.tail.0 as usize..self.tail.1 as usize]
    }

    /// Iterate over the keys that the request names.
    pub fn keys<'a>(&self, payload: &'a [u8]) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        let tail = self.tail(payload);
        const EMPTY_SET: &[u8] = &[0];
        let (one, set) = match self.op {
            CONNECT | DISCONNECT => (None, EMPTY_SET),
            ACQUIRE_SET | RELEASE_KEYS => (None, tail),
            EXTEND => (Some(&tail[LEASE_BYTES..]), EMPTY_SET),
            ACQUIRE_LIMITED => (Some(&tail[LIMIT_BYTES..]), EMPTY_SET),
            _ => (Some(tail), EMPTY_SET),
        };
        one.into_iter().chain(keys(set))
    }
}

pub fn u64_at(data: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(data[at..at + 8].try_into().expect("a slice of 8 bytes"))
}

pub fn u16_at(data: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([data[at], data[at + 1]])
}

pub fn u32_at(data: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(data[at..at + 4].try_into().expect("a slice of 4 bytes"))
}

/// The return value of `frame`, which parses the first frame in a buffer.
pub enum Frame {
    /// A request and its length.
    Request(Command, usize),
    /// A ping and its id.
    Ping(u64),
    Incomplete,
    Invalid,
}

/// The length of a ping frame, including its header.
pub const PING_FRAME: usize = HEADER_BYTES + size_of::<u64>();

/// Whether a request needs protocol version 5, and a table of `SHARING_VERSION`.
pub fn is_sharing_op(op: u8) -> bool {
    op == ACQUIRE_LIMITED || op == INSPECT
}

/// Parse the acquire and release frames at the start of `data[at..]` that are as long as the first,
/// and return where they end. Nearly all frames take this shortcut. It is fast because the position
/// of a frame doesn't depend on reading the one before it.
#[inline(always)]
pub fn read_uniform(data: &[u8], mut at: usize, commands: &mut Vec<Command>) -> usize {
    let Some(&[_, 0, body]) = data[at..].first_chunk() else {
        return at;
    };
    if !(FIXED_BYTES + 1..=FIXED_BYTES + KEY_BYTES_MAX).contains(&body.into()) {
        return at;
    }
    for frame in data[at..].chunks_exact(HEADER_BYTES + usize::from(body)) {
        let &[op @ (ACQUIRE | RELEASE), 0, length, ..] = frame else {
            break;
        };
        if length != body {
            break;
        }
        let tail = (
            (at + HEADER_BYTES + FIXED_BYTES) as u32,
            (at + frame.len()) as u32,
        );
        commands.push(Command {
            op,
            request_id: u64_at(frame, HEADER_BYTES),
            operand: u64_at(frame, HEADER_BYTES + 8),
            tail,
        });
        at += frame.len();
    }
    at
}

/// Parse the first frame in `data[at..end]`. Without `may_share`, the ops of version 5 are invalid.
#[inline(always)]
pub fn frame(data: &[u8], at: usize, end: usize, may_share: bool) -> Frame {
    let left = end - at;
    if left == 0 {
        return Frame::Incomplete;
    }
    let op = data[at];
    let Some((low, high)) = client_body_bytes(op) else {
        return Frame::Invalid;
    };
    if is_sharing_op(op) && !may_share {
        return Frame::Invalid;
    }
    if left < HEADER_BYTES {
        return Frame::Incomplete;
    }
    let length = usize::from(data[at + 1]) << 8 | usize::from(data[at + 2]);
    // A second hello is rejected as soon as its header arrives.
    if length < low || length > high || op == OP_HELLO {
        return Frame::Invalid;
    }
    if left < HEADER_BYTES + length {
        return Frame::Incomplete;
    }
    let body = at + HEADER_BYTES;
    if op == PING {
        return Frame::Ping(u64_at(data, body));
    }
    let (operand, tail) = if op == INSPECT {
        (0, body + 8)
    } else {
        (u64_at(data, body + 8), body + FIXED_BYTES)
    };
    let tail = tail..body + length;
    if op == ACQUIRE_LIMITED && u16_at(data, tail.start) < HOLDER_LIMIT_MIN {
        return Frame::Invalid;
    }
    if op == ACQUIRE_SET
        && !(usize::from(data[tail.start]) >= SET_KEYS_MIN && are_keys(&data[tail.clone()]))
    {
        return Frame::Invalid;
    }
    let command = Command {
        op,
        request_id: u64_at(data, body),
        operand,
        tail: (tail.start as u32, tail.end as u32),
    };
    Frame::Request(command, HEADER_BYTES + length)
}

/// Whether `tail` is a key count followed by 1 to 16 keys in ascending order.
pub fn are_keys(tail: &[u8]) -> bool {
    let Some((&count, mut rest)) = tail.split_first() else {
        return false;
    };
    if count == 0 || usize::from(count) > SET_KEYS_MAX {
        return false;
    }
    let mut before: &[u8] = b"";
    for _ in 0..count {
        let Some((&length, more)) = rest.split_first() else {
            return false;
        };
        let length = usize::from(length);
        if length > KEY_BYTES_MAX || length > more.len() || &more[..length] <= before {
            return false;
        }
        (before, rest) = more.split_at(length);
    }
    rest.is_empty()
}

/// Iterate over the keys of an encoded set, which must have been validated with `are_keys`.
pub fn keys(tail: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    let mut rest = &tail[1..];
    std::iter::from_fn(move || {
        let (&length, more) = rest.split_first()?;
        let (key, after) = more.split_at(usize::from(length));
        rest = after;
        Some(key)
    })
}

/// Parse the frames in `data[at..end]`, skipping pings. Return false if any frame is invalid.
pub fn read_frames(
    data: &[u8],
    mut at: usize,
    end: usize,
    may_share: bool,
    commands: &mut Vec<Command>,
) -> bool {
    loop {
        at = read_uniform(&data[..end], at, commands);
        match frame(data, at, end, may_share) {
            Frame::Request(command, length) => {
                commands.push(command);
                at += length;
            }
            Frame::Ping(_) => at += PING_FRAME,
            Frame::Incomplete => return at == end,
            Frame::Invalid => return false,
        }
    }
}

/// Parse the version 3 requests in `data[at..end]`. Return false if any request is invalid.
pub fn read_version_3(data: &[u8], mut at: usize, end: usize, commands: &mut Vec<Command>) -> bool {
    while at < end {
        if end - at < HEADER_BYTES + FIXED_BYTES {
            return false;
        }
        let op = data[at];
        let length = usize::from(data[at + 1]) << 8 | usize::from(data[at + 2]);
        let body = at + HEADER_BYTES;
        if length < FIXED_BYTES || body + length > end {
            return false;
        }
        let tail = &data[body + FIXED_BYTES..body + length];
        let is_valid = match op {
            ACQUIRE => (1..=KEY_BYTES_MAX).contains(&tail.len()),
            ACQUIRE_SET | RELEASE_KEYS => are_keys(tail),
            _ => false,
        };
        if !is_valid {
            return false;
        }
        commands.push(Command {
            op,
            request_id: u64_at(data, body),
            operand: u64_at(data, body + 8),
            tail: ((body + FIXED_BYTES) as u32, (body + length) as u32),
        });
        at = body + length;
    }
    true
}

/// Append a reply to `out`. Its body starts with a request id or token, followed by any additional
/// fields.
#[inline(always)]
pub fn reply(out: &mut Vec<u8>, op: u8, id: u64, more: &[u8]) {
    let mut frame = [op, 0, 8 + more.len() as u8, 0, 0, 0, 0, 0, 0, 0, 0];
    frame[HEADER_BYTES..].copy_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&frame);
    out.extend_from_slice(more);
}

/// Append a `granted` reply to `out`.
#[inline(always)]
pub fn granted(out: &mut Vec<u8>, request_id: u64, token: u64, waited_ms: u32) {
    const BODY_BYTES: u8 = 20;
    let mut frame = [0; HEADER_BYTES + BODY_BYTES as usize];
    frame[..3].copy_from_slice(&[GRANTED, 0, BODY_BYTES]);
    frame[3..11].copy_from_slice(&request_id.to_be_bytes());
    frame[11..19].copy_from_slice(&token.to_be_bytes());
    frame[19..].copy_from_slice(&waited_ms.to_be_bytes());
    out.extend_from_slice(&frame);
}

/// Append an error reply for the given request to `out`.
pub fn error(out: &mut Vec<u8>, code: u8, text: &str, request_id: u64) {
    out.extend_from_slice(&[REPLY_ERROR, 0, 9 + text.len() as u8]);
    out.extend_from_slice(&request_id.to_be_bytes());
    out.push(code);
    out.extend_from_slice(text.as_bytes());
}
