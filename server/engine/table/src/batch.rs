//! The input of one turn, parsed from a log entry or, in memory mode, straight from the sockets.
//!
//! A batch is divided into *runs*: consecutive commands from one connection. In a log entry, each
//! run has a header and a body, whose meaning depends on the run's kind.

use std::collections::HashSet;

use crate::constants_gen::{KEY_BYTES_MAX, LABEL_BYTES_MAX};
use crate::wire::{self, Command, Frame};

/// A run of version 4 or 5 frames, as they were received.
pub const FRAMES: u8 = 0;
/// A connection opens. The body is the client id, `TableLink::leaves`, and perhaps a label and a
/// prefix.
pub const CONNECT: u8 = 1;
/// A connection has closed. The body is empty.
pub const DETACH: u8 = 2;
/// A run of version 3 requests, in the form that `wire::read_version_3` parses.
pub const COMMANDS: u8 = 3;
/// An operator's forced release, which has no connection. The body is the token and a key.
pub const FORCED: u8 = 4;
/// The size of a run's header: the connection number (8), the kind (1) and the body's length (4).
pub const RUN_BYTES: usize = 13;
/// The size of the client id and the flag that begin a `CONNECT` body.
const CONNECT_BYTES: usize = 9;
const TOKEN_BYTES: usize = 8;
/// The capacity reserved for an incomplete frame. It suffices for any frame with one key.
const REST_BYTES: usize = 256;
/// The capacities that a cleared batch keeps at most, so that a burst doesn't pin its memory.
const DATA_BYTES_KEPT: usize = 1 << 20;
const COMMANDS_KEPT: usize = 1 << 15;

/// Consecutive requests from one connection, as a range of `Batch::commands`.
pub struct Run {
    /// The connection number.
    pub number: u64,
    pub kind: u8,
    pub begin: usize,
    pub end: usize,
}

/// A batch of requests, grouped by connection. The same `Batch` is reused each time, to avoid
/// allocations during parsing.
#[derive(Default)]
pub struct Batch {
    /// The bytes that each `Command::tail` refers to.
    pub data: Vec<u8>,
    pub runs: Vec<Run>,
    pub commands: Vec<Command>,
}

/// Read the label and the prefix that follow the fixed fields of a `CONNECT` run, if they are
/// valid.
pub(crate) fn label_and_prefix(more: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, more) = more.split_first()?;
    let (label, more) = more.split_at_checked(length.into())?;
    let (&length, prefix) = more.split_first()?;
    let fits = label.len() <= LABEL_BYTES_MAX && prefix.len() <= KEY_BYTES_MAX;
    (fits && prefix.len() == length.into()).then_some((label, prefix))
}

impl Batch {
    pub fn clear(&mut self) {
        self.data.clear();
        self.runs.clear();
        self.commands.clear();
        self.data.shrink_to(DATA_BYTES_KEPT);
        self.commands.shrink_to(COMMANDS_KEPT);
    }

    /// Parse a log entry's payload. `is_known` reports whether a connection exists. Requests from
    /// unknown connections are skipped, unless the same payload opens the connection.
    /// `may_share` says whether the table has reached `SHARING_VERSION`.
    pub fn read(
        &mut self,
        payload: &[u8],
        may_share: bool,
        is_known: impl Fn(u64) -> bool,
    ) -> Result<(), String> {
        self.clear();
        self.data.extend_from_slice(payload);
        let mut begun = HashSet::new();
        let mut ended = HashSet::new();
        let mut at = 0;
        while at < payload.len() {
            if payload.len() - at < RUN_BYTES {
                return Err("a run can't be read: it ends inside its head".into());
            }
            let number = wire::u64_at(payload, at);
            let kind = payload[at + 8];
            let length = wire::u32_at(payload, at + 9) as usize;
            at += RUN_BYTES;
            if payload.len() - at < length {
                return Err(format!(
                    "a run of {length} bytes extends past the end of the entry"
                ));
            }
            if ended.contains(&number) {
                return Err(format!("connection {number} continues after it has ended"));
            }
            if kind == CONNECT {
                let is_new = !is_known(number) && begun.insert(number);
                if !is_new {
                    return Err(format!("connection {number} begins twice"));
                }
            }
            if kind == DETACH {
                ended.insert(number);
            }
            if kind == FORCED || is_known(number) || begun.contains(&number) {
                self.add(number, kind, at, at + length, may_share)?;
            }
            at += length;
        }
        Ok(())
    }

    /// Add the requests in one read from a connection, and append the replies to its pings to
    /// `pongs`. `rest` carries the start of an incomplete frame from one call to the next.
    /// `may_share` says whether the connection has protocol version 5.
    ///
    /// Return false if a frame is invalid. `rest` then begins with that frame.
    pub fn feed(
        &mut self,
        number: u64,
        may_share: bool,
        data: &[u8],
        rest: &mut Vec<u8>,
        pongs: &mut Vec<u8>,
    ) -> bool {
        let mut at = self.data.len();
        let begin = self.commands.len();
        self.data.append(rest);
        self.data.extend_from_slice(data);
        let end = self.data.len();
        let is_valid = loop {
            at = wire::read_uniform(&self.data, at, &mut self.commands);
            match wire::frame(&self.data, at, end, may_share) {
                Frame::Request(command, length) => {
                    self.commands.push(command);
                    at += length;
                }
                Frame::Ping(id) => {
                    wire::reply(pongs, wire::PING, id, &[]);
                    at += wire::PING_FRAME;
                }
                Frame::Incomplete => break true,
                Frame::Invalid => break false,
            }
        };
        if at < end {
            rest.reserve(REST_BYTES);
            rest.extend(self.data.drain(at..));
        }
        if self.commands.len() > begin {
            self.runs.push(Run {
                number,
                kind: FRAMES,
                begin,
                end: self.commands.len(),
            });
        }
        is_valid
    }

    /// Add a connection to a table in memory mode. An empty prefix allows all keys.
    pub fn connect(
        &mut self,
        number: u64,
        client: u64,
        label: &[u8],
        prefix: &[u8],
    ) -> Result<(), String> {
        let leaves = false;
        self.push(
            number,
            CONNECT,
            &[
                &client.to_be_bytes(),
                &[u8::from(leaves), label.len() as u8],
                label,
                &[prefix.len() as u8],
                prefix,
            ],
        )
    }

    /// Add a `Run` whose body is these parts, for a table of the latest version.
    pub fn push(&mut self, number: u64, kind: u8, body: &[&[u8]]) -> Result<(), String> {
        let begin = self.data.len();
        for part in body {
            self.data.extend_from_slice(part);
        }
        self.add(number, kind, begin, self.data.len(), true)
    }

    /// Parse one connection's commands from `data[at..end]`, and add them as a `Run`.
    pub fn add(
        &mut self,
        number: u64,
        kind: u8,
        at: usize,
        end: usize,
        may_share: bool,
    ) -> Result<(), String> {
        let begin = self.commands.len();
        let body = &self.data[at..end];
        let is_valid = match kind {
            FRAMES => wire::read_frames(&self.data, at, end, may_share, &mut self.commands),
            COMMANDS => wire::read_version_3(&self.data, at, end, &mut self.commands),
            CONNECT if body.len() >= CONNECT_BYTES => {
                let client = wire::u64_at(body, 0);
                let tail = (at as u32 + 8, end as u32);
                self.commands.push(Command {
                    operand: client,
                    tail,
                    ..Command::bare(wire::CONNECT)
                });
                body.len() == CONNECT_BYTES
                    || (may_share && label_and_prefix(&body[CONNECT_BYTES..]).is_some())
            }
            DETACH => {
                self.commands.push(Command::bare(wire::DISCONNECT));
                true
            }
            FORCED => {
                let mut command = Command::bare(wire::FORCE_RELEASE);
                if body.len() >= TOKEN_BYTES {
                    command.operand = wire::u64_at(body, 0);
                    command.tail = ((at + TOKEN_BYTES) as u32, end as u32);
                }
                self.commands.push(command);
                true
            }
            _ => false,
        };
        if !is_valid {
            return Err(format!("a run of kind {kind} can't be read"));
        }
        self.runs.push(Run {
            number,
            kind,
            begin,
            end: self.commands.len(),
        });
        Ok(())
    }
}
