//! Encodes and decodes the groups and records of the write-ahead log.

use crate::fields::{CRC_BYTES, Fields, crc32, with_crc, without_crc};
use crate::formats_gen::*;
use crate::raft::configuration::{Configuration, decode_members, encode_members};
use crate::raft::messages::{Entry, HardState, Payload, Snapshot};

pub const HEADER_BYTES: usize = GROUP_HEADER_HEAD_BYTES + CRC_BYTES;
/// The bytes of an entry's record before its payload.
pub const ENTRY_HEAD_BYTES: usize = RECORD_HEAD_BYTES + ENTRY_RECORD_HEAD_BYTES;
/// The bytes of an entry's record apart from its payload.
pub const ENTRY_OVERHEAD: usize = ENTRY_HEAD_BYTES + CRC_BYTES;
pub const HARD_STATE_BYTES: usize = RECORD_HEAD_BYTES + HARD_STATE_HEAD_BYTES + CRC_BYTES;
/// The maximum size of a `MARK` or `INSTALL` record.
pub const MARK_BYTES: usize =
    RECORD_HEAD_BYTES + MARK_HEAD_BYTES + CLUSTER_ID_BYTES + 255 * MEMBER_HEAD_BYTES + CRC_BYTES;

/// The header of a group of records that are written and synced together.
#[derive(Clone, Copy)]
pub struct Header {
    /// With `segment` and `offset`, this makes a header valid in only one spot of one log.
    pub log_id: u64,
    pub segment: u64,
    /// The group's number. It starts at 1, and continues across segments.
    pub group: u64,
    /// The index of the last entry before this group, or 0 if none follows the last `Install`. It
    /// shows how far the deleted segments reached.
    pub last_index: u64,
    /// This header's offset in the segment, at a sector boundary.
    pub offset: usize,
    /// Where the previous group's records end, in this segment or the previous one. After a torn
    /// write, this is the end of the last record that was kept.
    pub previous_end: usize,
    /// The running CRC before the group's first record.
    pub chain: u32,
    /// The size of the records in bytes, without the header and the padding.
    pub length: usize,
    /// The size of the file, so that a truncated one is noticed.
    pub segment_bytes: usize,
}

impl Header {
    /// The offset of the group's first record.
    pub fn begin(&self) -> usize {
        self.offset + HEADER_BYTES
    }

    /// The offset after the group's last record.
    pub fn end(&self) -> usize {
        self.begin().saturating_add(self.length)
    }

    fn encode(&self) -> Vec<u8> {
        let narrow = |size: usize| u32::try_from(size).expect("a segment below 4 GiB");
        let long = [self.log_id, self.segment, self.group, self.last_index].map(u64::to_be_bytes);
        let short = [
            narrow(self.offset),
            narrow(self.previous_end),
            self.chain,
            narrow(self.length),
            narrow(self.segment_bytes),
        ];
        with_crc(
            [
                GROUP_MAGIC,
                long.as_flattened(),
                short.map(u32::to_be_bytes).as_flattened(),
            ]
            .concat(),
        )
    }

    /// Return the header that `data` begins with, if it is valid and belongs to this log and
    /// position.
    pub fn decode(data: &[u8], offset: usize, log_id: u64, segment: u64) -> Option<Self> {
        let head = data
            .get(..HEADER_BYTES)
            .filter(|head| head.starts_with(GROUP_MAGIC))?;
        let mut fields = Fields(&without_crc(head)?[GROUP_MAGIC.len()..]);
        let header = Header {
            log_id: fields.u64()?,
            segment: fields.u64()?,
            group: fields.u64()?,
            last_index: fields.u64()?,
            offset: fields.size()?,
            previous_end: fields.size()?,
            chain: fields.u32()?,
            length: fields.size()?,
            segment_bytes: fields.size()?,
        };
        ((header.log_id, header.segment, header.offset) == (log_id, segment, offset))
            .then_some(header)
    }
}

/// The log's reference to a snapshot: its Raft metadata, and its file's size and CRC.
#[derive(Clone, Debug, PartialEq)]
pub struct Mark {
    pub snapshot: Snapshot,
    pub file_bytes: u64,
    pub file_crc: u32,
}

impl Mark {
    pub fn of(snapshot: Snapshot, file: &[u8]) -> Self {
        Mark {
            snapshot,
            file_bytes: file.len() as u64,
            file_crc: crc32(file, 0),
        }
    }

    pub fn name(&self) -> String {
        format!(
            "{SNAPSHOT_PREFIX}{:020}-{:08x}",
            self.snapshot.index, self.file_crc
        )
    }

    pub fn matches(&self, file: &[u8]) -> bool {
        file.len() as u64 == self.file_bytes && crc32(file, 0) == self.file_crc
    }
}

pub enum Record {
    /// Replaces all earlier entries with the same or a higher index.
    Entry(Entry),
    /// The term and vote. The last one counts.
    HardState(HardState),
    /// Names the current snapshot, and leaves the entries as they are.
    Mark(Mark),
    /// Names a snapshot that replaces all entries before this record, as one from the leader does.
    Install(Mark),
}

/// Where an entry's record is, and the running CRC before it.
#[derive(Clone, Copy)]
pub struct Location {
    pub segment: u64,
    pub offset: u32,
    pub chain: u32,
}

/// Round an offset up to the next sector boundary.
pub fn align(offset: usize) -> usize {
    offset.next_multiple_of(SECTOR_BYTES)
}

/// Return a segment's closing marker, which fills its last sector.
pub fn encode_closing(log_id: u64, segment: u64) -> Vec<u8> {
    let mut closing =
        with_crc([CLOSING_MAGIC, &log_id.to_be_bytes(), &segment.to_be_bytes()].concat());
    closing.resize(SECTOR_BYTES, 0);
    closing
}

/// Encodes one group of records and updates the running CRC.
pub struct Encoder {
    /// The running CRC after the last record so far.
    pub chain: u32,
    /// Room for the header, followed by the records.
    group: Vec<u8>,
}

impl Encoder {
    /// `chain` is the running CRC after the previous record. `buffer` is a scratch buffer, whose
    /// contents are discarded.
    pub fn new(chain: u32, mut buffer: Vec<u8>) -> Self {
        buffer.clear();
        buffer.resize(HEADER_BYTES, 0);
        Encoder {
            chain,
            group: buffer,
        }
    }

    /// The size of the records so far.
    pub fn length(&self) -> usize {
        self.group.len() - HEADER_BYTES
    }

    pub fn entry(&mut self, entry: &Entry) {
        let numbers = [entry.index, entry.term, entry.stamp].map(u64::to_be_bytes);
        self.put(
            RECORD_ENTRY,
            &[numbers.as_flattened(), &[entry.kind], entry.payload.bytes()],
        );
    }

    pub fn hard_state(&mut self, HardState { term, vote }: HardState) {
        self.put(
            RECORD_HARD_STATE,
            &[
                &term.to_be_bytes(),
                &[vote.is_some().into()],
                &vote.unwrap_or(0).to_be_bytes(),
            ],
        );
    }

    /// `kind` is `RECORD_MARK` or `RECORD_INSTALL`.
    pub fn mark(&mut self, kind: u8, mark: &Mark) {
        let snapshot = &mark.snapshot;
        let Configuration {
            cluster_id,
            members,
            slots,
        } = &snapshot.configuration;
        let numbers = [
            snapshot.index,
            snapshot.term,
            snapshot.stamp,
            mark.file_bytes,
        ]
        .map(u64::to_be_bytes);
        let counts = [*slots, cluster_id.len(), members.len()]
            .map(|count| u8::try_from(count).expect("a small cluster"));
        self.put(
            kind,
            &[
                numbers.as_flattened(),
                &mark.file_crc.to_be_bytes(),
                &counts,
                cluster_id,
                &encode_members(members),
            ],
        );
    }

    fn put(&mut self, kind: u8, body: &[&[u8]]) {
        let begin = self.group.len();
        let length = body.iter().map(|part| part.len()).sum::<usize>();
        self.group.push(kind);
        self.group.extend(
            u32::try_from(length)
                .expect("a record below 4 GiB")
                .to_be_bytes(),
        );
        body.iter()
            .for_each(|part| self.group.extend_from_slice(part));
        self.chain = crc32(&self.group[begin..], self.chain);
        self.group.extend(self.chain.to_be_bytes());
    }

    /// Return the group, padded to a whole number of sectors.
    pub fn finish(mut self, header: &Header) -> Vec<u8> {
        self.group[..HEADER_BYTES].copy_from_slice(&header.encode());
        self.group.resize(align(self.group.len()), 0);
        self.group
    }
}

/// Return the size of the record that `head` begins, with its running CRC.
pub fn record_bytes(head: &[u8]) -> Option<usize> {
    let mut fields = Fields(head);
    let _kind = fields.u8()?;
    let length = fields.size()?;
    length.checked_add(RECORD_HEAD_BYTES + CRC_BYTES)
}

/// Decode a whole record, and return it with the new running CRC, or None if it is corrupt.
/// `payload_of` gets an entry's kind and payload.
pub fn decode_record(
    data: &[u8],
    chain: u32,
    payload_of: impl Fn(u8, &[u8]) -> Payload,
) -> Option<(Record, u32)> {
    let (covered, stored) = data.split_last_chunk()?;
    let chain = crc32(covered, chain);
    if chain != u32::from_be_bytes(*stored) {
        return None;
    }
    let mut fields = Fields(covered);
    let kind = fields.u8()?;
    let _length = fields.size()?;
    let record = match kind {
        RECORD_ENTRY => {
            let index = fields.u64()?;
            let term = fields.u64()?;
            let stamp = fields.u64()?;
            let kind = fields.u8()?;
            Record::Entry(Entry {
                index,
                term,
                kind,
                stamp,
                payload: payload_of(kind, fields.0),
            })
        }
        RECORD_HARD_STATE if fields.0.len() == HARD_STATE_HEAD_BYTES => {
            let term = fields.u64()?;
            let has_voted = fields.bool()?;
            let vote = fields.u64()?;
            Record::HardState(HardState {
                term,
                vote: has_voted.then_some(vote),
            })
        }
        RECORD_MARK => Record::Mark(decode_mark(fields)?),
        RECORD_INSTALL => Record::Install(decode_mark(fields)?),
        _ => return None,
    };
    Some((record, chain))
}

fn decode_mark(mut fields: Fields) -> Option<Mark> {
    let index = fields.u64()?;
    let term = fields.u64()?;
    let stamp = fields.u64()?;
    let file_bytes = fields.u64()?;
    let file_crc = fields.u32()?;
    let [slots, id_bytes, count] = fields.array()?.map(usize::from);
    let cluster_id = fields.take(id_bytes)?.into();
    if fields.0.len() != count * MEMBER_HEAD_BYTES {
        return None;
    }
    let members = decode_members(fields.0);
    let configuration = Configuration {
        cluster_id,
        members,
        slots,
    };
    Some(Mark {
        snapshot: Snapshot {
            index,
            term,
            stamp,
            configuration,
        },
        file_bytes,
        file_crc,
    })
}
