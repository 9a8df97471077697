//! Encodes and decodes the frames that nodes send each other. See spec/FORMATS.md.

use super::messages::Found;
use crate::fields::{Fields, crc32};
use crate::formats_gen::*;
use crate::raft::configuration::{Configuration, decode_members, encode_members};
use crate::raft::messages::{
    Append, AppendReply, Body, Entry, Heartbeat, HeartbeatReply, InstallSnapshot, Message,
    Snapshot, VoteReply, VoteRequest,
};

/// An idle reader gives back a buffer that is larger than this.
const KEPT_BYTES: usize = 128 << 10;

/// Says how a peer's data is invalid. The connection must then be closed.
#[derive(Debug)]
pub struct BadFrame(pub String);

/// A frame that passed its CRC check.
#[derive(Clone, Copy)]
pub struct Frame<'a> {
    pub kind: u8,
    pub body: &'a [u8],
}

/// What a frame for the node contains.
#[derive(Debug)]
pub enum Decoded {
    Raft(Message),
    Found(Found),
    /// An `InstallSnapshot`, and the length of its file, which follows in chunks.
    Incoming(Message, u64),
}

/// Add a frame to `out`. `body` adds its body.
fn put_with(out: &mut Vec<u8>, kind: u8, body: impl FnOnce(&mut Vec<u8>)) {
    let begin = out.len();
    out.extend([0; FRAME_HEADER_HEAD_BYTES]);
    out.push(kind);
    body(out);
    let (header, checked) = out[begin..].split_at_mut(FRAME_HEADER_HEAD_BYTES);
    assert!(
        checked.len() <= FRAME_BYTES_MAX,
        "a frame can have at most {FRAME_BYTES_MAX} bytes"
    );
    header.copy_from_slice(
        [checked.len() as u32, crc32(checked, 0)]
            .map(u32::to_be_bytes)
            .as_flattened(),
    );
}

/// Add a frame to `out`, with `parts` as its body.
pub fn put(out: &mut Vec<u8>, kind: u8, parts: &[&[u8]]) {
    put_with(out, kind, |out| {
        parts.iter().for_each(|part| out.extend_from_slice(part))
    });
}

pub fn frame(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    put(&mut out, kind, parts);
    out
}

/// Splits a byte stream into frames.
pub struct FrameReader {
    /// The highest frame length. It can be raised between two frames.
    pub bytes_max: usize,
    data: Vec<u8>,
    /// How many bytes at the start of `data` have been returned as frames.
    at: usize,
}

impl Default for FrameReader {
    fn default() -> Self {
        FrameReader {
            bytes_max: HANDSHAKE_FRAME_BYTES_MAX,
            data: Vec::new(),
            at: 0,
        }
    }
}

impl FrameReader {
    pub fn feed(&mut self, data: &[u8]) {
        self.data.drain(..self.at);
        self.at = 0;
        if self.data.is_empty() {
            self.data.shrink_to(KEPT_BYTES);
        }
        self.data.extend_from_slice(data);
    }

    /// Whether some bytes have not been returned as a frame.
    pub fn is_inside_frame(&self) -> bool {
        self.at < self.data.len()
    }

    /// Return the bytes that have not been returned as a frame.
    pub fn unread(&self) -> &[u8] {
        &self.data[self.at..]
    }

    /// Return the next frame, or None if it isn't complete yet.
    pub fn next_frame(&mut self) -> Result<Option<Frame<'_>>, BadFrame> {
        let mut fields = Fields(&self.data[self.at..]);
        let Some((length, crc)) = fields.size().zip(fields.u32()) else {
            return Ok(None);
        };
        if !(1..=self.bytes_max).contains(&length) {
            return Err(BadFrame(format!(
                "a frame must have 1 to {} bytes (got {length})",
                self.bytes_max
            )));
        }
        let Some(checked) = fields.take(length) else {
            return Ok(None);
        };
        if crc32(checked, 0) != crc {
            return Err(BadFrame("the CRC of a frame is wrong".into()));
        }
        self.at += FRAME_HEADER_HEAD_BYTES + length;
        Ok(Some(Frame {
            kind: checked[0],
            body: &checked[1..],
        }))
    }
}

// Encoding

/// Adds big-endian fields to a body.
trait Put {
    fn numbers(&mut self, numbers: &[u64]) -> &mut Self;
    fn flag(&mut self, flag: bool) -> &mut Self;
    fn bytes(&mut self, bytes: &[u8]) -> &mut Self;
}

impl Put for Vec<u8> {
    fn numbers(&mut self, numbers: &[u64]) -> &mut Self {
        numbers
            .iter()
            .fold(self, |out, number| out.bytes(&number.to_be_bytes()))
    }

    fn flag(&mut self, flag: bool) -> &mut Self {
        self.bytes(&[flag.into()])
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.extend_from_slice(bytes);
        self
    }
}

/// Add a message's frame to `out`. The payloads of an `Append` must be in memory, and an
/// `InstallSnapshot` needs `encode_snapshot`.
pub fn encode(out: &mut Vec<u8>, message: &Message) {
    let term = message.term;
    match &message.body {
        Body::Append(append) => put_with(out, FRAME_APPEND, |out| {
            out.numbers(&[
                term,
                append.prev_index,
                append.prev_term,
                append.commit,
                append.round,
            ]);
            out.bytes(&(append.entries.len() as u32).to_be_bytes());
            for Entry {
                term,
                kind,
                stamp,
                payload,
                ..
            } in &append.entries
            {
                out.numbers(&[*term]).bytes(&[*kind]).numbers(&[*stamp]);
                out.bytes(&(payload.length() as u32).to_be_bytes())
                    .bytes(payload.bytes());
            }
        }),
        Body::AppendReply(reply) => put_with(out, FRAME_APPEND_REPLY, |out| {
            out.numbers(&[term]).flag(reply.accepted).numbers(&[
                reply.index,
                reply.hint_index,
                reply.hint_term,
                reply.round,
            ]);
        }),
        Body::Heartbeat(heartbeat) => put_with(out, FRAME_HEARTBEAT, |out| {
            _ = out.numbers(&[term, heartbeat.commit, heartbeat.round])
        }),
        Body::HeartbeatReply(reply) => put_with(out, FRAME_HEARTBEAT_REPLY, |out| {
            out.numbers(&[term, reply.round]);
            if let Some(received) = reply.received {
                out.numbers(&[received]).flag(reply.has_given_way);
                // The last two fields are optional, and sent only if they are set. `extra_ms` is
                // the timeout extension: how much longer than usual the sender will neither vote
                // nor campaign.
                if reply.extra_ms > 0 {
                    out.flag(reply.is_receiving)
                        .extend(reply.extra_ms.to_be_bytes());
                } else if reply.is_receiving {
                    out.flag(true);
                }
            }
        }),
        Body::VoteRequest(request) => put_with(out, FRAME_VOTE_REQUEST, |out| {
            out.numbers(&[term])
                .flag(request.pre)
                .numbers(&[request.last_index, request.last_term])
                .flag(request.transfer);
        }),
        Body::VoteReply(reply) => put_with(out, FRAME_VOTE_REPLY, |out| {
            out.numbers(&[term, reply.campaign])
                .flag(reply.pre)
                .flag(reply.granted);
        }),
        Body::TimeoutNow => put(out, FRAME_TIMEOUT_NOW, &[&term.to_be_bytes()]),
        // This has no frame of its own, and travels as the body of a ping.
        Body::Reverted => put(out, FRAME_PING, &[&term.to_be_bytes()]),
        Body::InstallSnapshot(_) => unreachable!("a snapshot is sent with its file"),
    }
}

pub fn encode_found(out: &mut Vec<u8>, Found { entry, .. }: &Found) {
    put_with(out, FRAME_FOUND, |out| {
        out.numbers(&[entry.index, entry.term])
            .bytes(&[entry.kind])
            .numbers(&[entry.stamp]);
        out.bytes(entry.payload.bytes());
    });
}

/// Add the frame that starts the transfer of a snapshot, whose file has `size` bytes.
pub fn encode_snapshot(out: &mut Vec<u8>, term: u64, offer: &InstallSnapshot, size: u64) {
    let meta = &offer.snapshot;
    let Configuration {
        cluster_id,
        members,
        slots,
    } = &meta.configuration;
    put_with(out, FRAME_SNAPSHOT, |out| {
        out.numbers(&[term, offer.round, size, meta.index, meta.term, meta.stamp]);
        out.bytes(&[cluster_id.len(), *slots, members.len()].map(|count| count as u8));
        out.bytes(cluster_id).bytes(&encode_members(members));
    });
}

// Decoding

/// Decode a frame from `sender`.
pub fn decode(Frame { kind, body }: Frame, sender: u64, to: u64) -> Result<Decoded, BadFrame> {
    let mut fields = Fields(body);
    let message = |term, body| Message {
        sender,
        to,
        term,
        body,
    };
    let decoded = match kind {
        FRAME_FOUND => {
            decode_found(&mut fields).map(|entry| Decoded::Found(Found { sender, to, entry }))
        }
        FRAME_SNAPSHOT => decode_snapshot(&mut fields).map(|(term, offer, size)| {
            Decoded::Incoming(message(term, Body::InstallSnapshot(offer)), size)
        }),
        FRAME_PING | FRAME_APPEND..=FRAME_TIMEOUT_NOW => fields
            .u64()
            .zip(decode_body(kind, &mut fields))
            .map(|(term, body)| Decoded::Raft(message(term, body))),
        _ => return Err(BadFrame(format!("unknown kind of frame: {kind}"))),
    };
    let problem = match decoded {
        Some(decoded) if fields.0.is_empty() => return Ok(decoded),
        Some(_) => "there is data after its last field",
        None => "a field is cut short or impossible",
    };
    Err(BadFrame(format!(
        "a frame of kind {kind} is damaged: {problem}"
    )))
}

/// Decode what follows the term.
fn decode_body(kind: u8, fields: &mut Fields) -> Option<Body> {
    Some(match kind {
        FRAME_APPEND => Body::Append(decode_append(fields)?),
        FRAME_APPEND_REPLY => Body::AppendReply(AppendReply {
            accepted: fields.bool()?,
            index: fields.u64()?,
            hint_index: fields.u64()?,
            hint_term: fields.u64()?,
            round: fields.u64()?,
        }),
        FRAME_HEARTBEAT => Body::Heartbeat(Heartbeat {
            commit: fields.u64()?,
            round: fields.u64()?,
        }),
        FRAME_HEARTBEAT_REPLY => {
            let mut reply = HeartbeatReply {
                round: fields.u64()?,
                ..HeartbeatReply::default()
            };
            if !fields.0.is_empty() {
                reply.received = Some(fields.u64()?);
                reply.has_given_way = fields.bool()?;
                reply.is_receiving = fields.bool().unwrap_or(false);
                if !fields.0.is_empty() {
                    reply.extra_ms = fields.u16()?;
                }
            }
            Body::HeartbeatReply(reply)
        }
        FRAME_VOTE_REQUEST => Body::VoteRequest(VoteRequest {
            pre: fields.bool()?,
            last_index: fields.u64()?,
            last_term: fields.u64()?,
            transfer: fields.bool()?,
        }),
        FRAME_VOTE_REPLY => Body::VoteReply(VoteReply {
            campaign: fields.u64()?,
            pre: fields.bool()?,
            granted: fields.bool()?,
        }),
        FRAME_TIMEOUT_NOW => Body::TimeoutNow,
        // Only a ping with a body is left.
        _ => Body::Reverted,
    })
}

fn decode_append(fields: &mut Fields) -> Option<Append> {
    let prev_index = fields.u64()?;
    let prev_term = fields.u64()?;
    let commit = fields.u64()?;
    let round = fields.u64()?;
    let count = fields.u32()?;
    let entry = |place: u32| {
        let term = fields.u64()?;
        let kind = fields.u8()?;
        let stamp = fields.u64()?;
        let length = fields.size()?;
        let index = prev_index.checked_add(u64::from(place) + 1)?;
        Some(Entry {
            index,
            term,
            kind,
            stamp,
            payload: fields.take(length)?.to_vec().into(),
        })
    };
    Some(Append {
        prev_index,
        prev_term,
        entries: (0..count).map(entry).collect::<Option<_>>()?,
        commit,
        round,
    })
}

fn decode_found(fields: &mut Fields) -> Option<Entry> {
    let index = fields.u64()?;
    let term = fields.u64()?;
    let kind = fields.u8()?;
    let stamp = fields.u64()?;
    Some(Entry {
        index,
        term,
        kind,
        stamp,
        payload: std::mem::take(&mut fields.0).to_vec().into(),
    })
}

/// Return the leader's term, its offer, and the size of the snapshot's file.
fn decode_snapshot(fields: &mut Fields) -> Option<(u64, InstallSnapshot, u64)> {
    let leader_term = fields.u64()?;
    let round = fields.u64()?;
    let size = fields.u64()?;
    let index = fields.u64()?;
    let term = fields.u64()?;
    let stamp = fields.u64()?;
    let [id_bytes, slots, count] = fields.array()?.map(usize::from);
    let cluster_id = fields
        .take(id_bytes)
        .filter(|id| matches!(id.len(), 0 | CLUSTER_ID_BYTES))?
        .into();
    let members = decode_members(fields.take(count * MEMBER_HEAD_BYTES)?);
    let snapshot = Snapshot {
        index,
        term,
        stamp,
        configuration: Configuration {
            cluster_id,
            members,
            slots,
        },
    };
    Some((leader_term, InstallSnapshot { snapshot, round }, size))
}
