//! Encodes and decodes the frames that nodes send each other. See spec/FORMATS.md.

use super::messages::Found;
use crate::fields::{crc32, Fields};
use crate::formats_gen::*;
use crate::raft::configuration::{decode_members, encode_members, Configuration};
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
        self.data.drain(..std::mem::take(&mut self.at));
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

/// Add a message's frame to `out`. The payloads of an `Append` must be in memory, and an `InstallSnapshot`
/// needs `encode_snapshot`.
pub fn encode(out: &mut Vec<u8>, message: &Message) {
    let term = message.term;
    match &message.body {
        Body::Append(it) => put_with(out, FRAME_APPEND, |out| {
            out.numbers(&[term, it.prev_index, it.prev_term, it.commit, it.round]);
            out.bytes(&(it.entries.len() as u32).to_be_bytes());
            for Entry {
                term,
                kind,
                stamp,
                payload,
                ..
            } in &it.entries
            {
                out.numbers(&[*term]).bytes(&[*kind]).numbers(&[*stamp]);
                out.bytes(&(payload.length() as u32).to_be_bytes())
                    .bytes(payload.bytes());
            }
        }),
        Body::AppendReply(it) => put_with(out, FRAME_APPEND_REPLY, |out| {
            out.numbers(&[term]).flag(it.accepted).numbers(&[
                it.index,
                it.hint_index,
                it.hint_term,
                it.round,
            ]);
        }),
        Body::Heartbeat(it) => put_with(out, FRAME_HEARTBEAT, |out| {
            _ = out.numbers(&[term, it.commit, it.round])
        }),
        Body::HeartbeatReply(it) => put_with(out, FRAME_HEARTBEAT_REPLY, |out| {
            out.numbers(&[term, it.round]);
            if let Some(received) = it.received {
                out.numbers(&[received]).flag(it.has_given_way);
                if it.extra_ms > 0 {
                    out.flag(it.is_receiving).extend(it.extra_ms.to_be_bytes());
                } else {
                    out.extend(it.is_receiving.then_some(1));
                }
            }
        }),
        Body::VoteRequest(it) => put_with(out, FRAME_VOTE_REQUEST, |out| {
            out.numbers(&[term])
                .flag(it.pre)
                .numbers(&[it.last_index, it.last_term])
                .flag(it.transfer);
        }),
        Body::VoteReply(it) => put_with(out, FRAME_VOTE_REPLY, |out| {
            out.numbers(&[term, it.campaign])
                .flag(it.pre)
                .flag(it.granted);
        }),
        Body::TimeoutNow => put(out, FRAME_TIMEOUT_NOW, &[&term.to_be_bytes()]),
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
    let (
        meta,
        Configuration {
            cluster_id,
            members,
            slots,
        },
    ) = (&offer.snapshot, &offer.snapshot.configuration);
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
    let message = |(term, body)| Message {
        sender,
        to,
        term,
        body,
    };
    let decoded = match kind {
        FRAME_FOUND => {
            decode_found(&mut fields).map(|entry| Decoded::Found(Found { sender, to, entry }))
        }
        FRAME_SNAPSHOT => {
            decode_snapshot(&mut fields).map(|(it, size)| Decoded::Incoming(message(it), size))
        }
        FRAME_PING | FRAME_APPEND..=FRAME_TIMEOUT_NOW => fields
            .u64()
            .zip(decode_body(kind, &mut fields))
            .map(|it| Decoded::Raft(message(it))),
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
fn decode_body(kind: u8, it: &mut Fields) -> Option<Body> {
    Some(match kind {
        FRAME_APPEND => Body::Append(decode_append(it)?),
        FRAME_APPEND_REPLY => Body::AppendReply(AppendReply {
            accepted: it.bool()?,
            index: it.u64()?,
            hint_index: it.u64()?,
            hint_term: it.u64()?,
            round: it.u64()?,
        }),
        FRAME_HEARTBEAT => Body::Heartbeat(Heartbeat {
            commit: it.u64()?,
            round: it.u64()?,
        }),
        FRAME_HEARTBEAT_REPLY => {
            let mut reply = HeartbeatReply {
                round: it.u64()?,
                ..HeartbeatReply::default()
            };
            if !it.0.is_empty() {
                (reply.received, reply.has_given_way) = (Some(it.u64()?), it.bool()?);
                reply.is_receiving = it.bool().unwrap_or(false);
                if !it.0.is_empty() {
                    reply.extra_ms = it.u16()?;
                }
            }
            Body::HeartbeatReply(reply)
        }
        FRAME_VOTE_REQUEST => Body::VoteRequest(VoteRequest {
            pre: it.bool()?,
            last_index: it.u64()?,
            last_term: it.u64()?,
            transfer: it.bool()?,
        }),
        FRAME_VOTE_REPLY => Body::VoteReply(VoteReply {
            campaign: it.u64()?,
            pre: it.bool()?,
            granted: it.bool()?,
        }),
        FRAME_TIMEOUT_NOW => Body::TimeoutNow,
        _ => Body::Reverted,
    })
}

fn decode_append(it: &mut Fields) -> Option<Append> {
    let (prev_index, prev_term, commit, round, count) =
        (it.u64()?, it.u64()?, it.u64()?, it.u64()?, it.u32()?);
    let entry = |place: u32| {
        let (term, kind, stamp, length) = (it.u64()?, it.u8()?, it.u64()?, it.size()?);
        let index = prev_index.checked_add(u64::from(place) + 1)?;
        Some(Entry {
            index,
            term,
            kind,
            stamp,
            payload: it.take(length)?.to_vec().into(),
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

fn decode_found(it: &mut Fields) -> Option<Entry> {
    let (index, term, kind, stamp) = (it.u64()?, it.u64()?, it.u8()?, it.u64()?);
    Some(Entry {
        index,
        term,
        kind,
        stamp,
        payload: std::mem::take(&mut it.0).to_vec().into(),
    })
}

fn decode_snapshot(it: &mut Fields) -> Option<((u64, Body), u64)> {
    let (leader_term, round, size) = (it.u64()?, it.u64()?, it.u64()?);
    let (index, term, stamp) = (it.u64()?, it.u64()?, it.u64()?);
    let [id_bytes, slots, count] = it.array()?.map(usize::from);
    let cluster_id = it
        .take(id_bytes)
        .filter(|id| matches!(id.len(), 0 | CLUSTER_ID_BYTES))?
        .into();
    let members = decode_members(it.take(count * MEMBER_HEAD_BYTES)?);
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
    Some((
        (
            leader_term,
            Body::InstallSnapshot(InstallSnapshot { snapshot, round }),
        ),
        size,
    ))
}
