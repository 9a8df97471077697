//! The client's parser for server frames.

use super::constants_gen::{
    DROP_LEASE_OVER, DROP_OTHER_CLIENT, FINGERPRINT_BYTES, HEADER_BYTES, INSPECT_HOLDERS_MAX,
    KEEPALIVE_S_MAX, KEEPALIVE_S_MIN, LABEL_BYTES_MAX, PROOF_BYTES, REPLY_DROPPED, REPLY_ERROR,
    REPLY_EXTENDED, REPLY_GRANTED, REPLY_HOLDERS, REPLY_LEADER, REPLY_WELCOME, ROLE_UNKNOWN, error,
    server_body_bytes,
};
use super::{Malformed, label_text, malformed};

/// A frame from the server. `op` determines which fields are meaningful.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reply<'a> {
    pub op: u8,
    /// The request id. In a reply to a ping, this is the value that the server echoed back.
    pub id: u64,
    /// The token of a granted or dropped ticket.
    pub token: u64,
    /// A duration in milliseconds. In a "granted" reply, it is the time spent waiting. In an
    /// "extended" reply, it is the length of the lease. In a "holders" reply, it is how long grants
    /// stay paused.
    pub ms: u32,
    pub holders: u32,
    pub waiters: u32,
    /// Depending on the frame type, this is the error code, the server's role or the reason a
    /// ticket was dropped.
    pub code: u8,
    pub keepalive_s: u16,
    pub fingerprint: &'a [u8],
    pub proof: &'a [u8],
    /// The leader's address, an error message or a list of holders, depending on the frame type.
    pub tail: &'a [u8],
}

/// Returns the size of the first frame in `data`, including its header, or `None` if the header is
/// incomplete.
pub fn frame_size(data: &[u8]) -> Result<Option<usize>, Malformed> {
    let Some(&op) = data.first() else {
        return Ok(None);
    };
    let Some((low, high)) = server_body_bytes(op) else {
        return Err(malformed("frame", format!("op 0x{op:02x} is unknown")));
    };
    if data.len() < HEADER_BYTES {
        return Ok(None);
    }
    let length = usize::from(u16_at(data, 1));
    if !(low..=high).contains(&length) {
        let why = format!(
            "a body of {length} bytes, but {} needs {low} to {high}",
            char::from(op)
        );
        return Err(malformed("frame", why));
    }
    Ok(Some(HEADER_BYTES + length))
}

fn u16_at(data: &[u8], at: usize) -> u16 {
    data[at..at + 2]
        .iter()
        .fold(0, |all, &byte| all << 8 | u16::from(byte))
}

fn u32_at(data: &[u8], at: usize) -> u32 {
    data[at..at + 4]
        .iter()
        .fold(0, |all, &byte| all << 8 | u32::from(byte))
}

fn u64_at(data: &[u8], at: usize) -> u64 {
    data[at..at + 8]
        .iter()
        .fold(0, |all, &byte| all << 8 | u64::from(byte))
}

impl<'a> Reply<'a> {
    /// Parses a complete frame. Its length must be the size returned by `frame_size`.
    #[must_use]
    pub fn parse(frame: &'a [u8]) -> Self {
        let op = frame[0];
        let body = &frame[HEADER_BYTES..];
        let none = Self {
            op,
            ..Self::default()
        };
        match op {
            REPLY_WELCOME => {
                let (fingerprint, rest) = body[3..].split_at(FINGERPRINT_BYTES);
                let (proof, tail) = rest.split_at(PROOF_BYTES);
                Self {
                    code: body[0],
                    keepalive_s: u16_at(body, 1),
                    fingerprint,
                    proof,
                    tail,
                    ..none
                }
            }
            REPLY_LEADER => Self { tail: body, ..none },
            REPLY_DROPPED => Self {
                token: u64_at(body, 0),
                code: body[8],
                ..none
            },
            REPLY_ERROR => Self {
                id: u64_at(body, 0),
                code: body[8],
                tail: &body[9..],
                ..none
            },
            REPLY_GRANTED => Self {
                id: u64_at(body, 0),
                token: u64_at(body, 8),
                ms: u32_at(body, 16),
                ..none
            },
            REPLY_EXTENDED => Self {
                id: u64_at(body, 0),
                ms: u32_at(body, 8),
                ..none
            },
            REPLY_HOLDERS => Self {
                id: u64_at(body, 0),
                holders: u32_at(body, 8),
                waiters: u32_at(body, 12),
                ms: u32_at(body, 16),
                tail: &body[20..],
                ..none
            },
            _ => Self {
                id: u64_at(body, 0),
                ..none
            },
        }
    }
}

/// One entry in the list that ends a `holders` frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HolderEntry<'a> {
    pub token: u64,
    pub limit: u16,
    pub remaining_ms: u32,
    pub label: &'a str,
}

/// Parses and validates the list that ends a `holders` frame.
pub fn parse_holders(mut tail: &[u8]) -> Result<Vec<HolderEntry<'_>>, Malformed> {
    let wrong = |why: &str| malformed("body", format!("the list of holders {why}"));
    let mut entries = Vec::new();
    while !tail.is_empty() {
        if entries.len() == INSPECT_HOLDERS_MAX {
            return Err(wrong("is too long"));
        }
        let (fixed, rest) = tail
            .split_at_checked(15)
            .ok_or_else(|| wrong("is cut off"))?;
        let (label, rest) = rest
            .split_at_checked(usize::from(fixed[14]))
            .ok_or_else(|| wrong("is cut off"))?;
        let label = label_text(label).filter(|label| label.len() <= LABEL_BYTES_MAX);
        let entry = HolderEntry {
            token: u64_at(fixed, 0),
            limit: u16_at(fixed, 8),
            remaining_ms: u32_at(fixed, 10),
            label: label.ok_or_else(|| wrong("has an invalid label"))?,
        };
        if entry.limit == 0 {
            return Err(wrong("has a limit of 0"));
        }
        entries.push(entry);
        tail = rest;
    }
    Ok(entries)
}

/// Rejects an unknown role or an out-of-range `keepalive_s`.
pub fn check_welcome(role: u8, keepalive_s: u16) -> Result<(), Malformed> {
    if role > ROLE_UNKNOWN {
        return Err(malformed("body", format!("role {role} is unknown")));
    }
    if !(KEEPALIVE_S_MIN..=KEEPALIVE_S_MAX).contains(&u32::from(keepalive_s)) {
        let why =
            format!("keepalive_s {keepalive_s} is not {KEEPALIVE_S_MIN} to {KEEPALIVE_S_MAX}");
        return Err(malformed("body", why));
    }
    Ok(())
}

/// Rejects a `dropped` frame's reason code if the protocol does not define it.
pub fn check_drop_reason(reason: u8) -> Result<(), Malformed> {
    if (DROP_LEASE_OVER..=DROP_OTHER_CLIENT).contains(&reason) {
        return Ok(());
    }
    Err(malformed("body", format!("reason {reason} is unknown")))
}

/// Rejects an error code that the protocol does not define.
pub fn check_error_code(code: u8) -> Result<(), Malformed> {
    match error(code) {
        Some(_) => Ok(()),
        None => Err(malformed("body", format!("code {code} is unknown"))),
    }
}
