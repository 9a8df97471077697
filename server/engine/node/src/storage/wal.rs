//! Reads a write-ahead log, finds its end, and checks that it is complete.

use std::collections::BTreeMap;
use std::io;

use super::directory::{Directory, OpenError};
use super::reader::Locations;
use super::records::{Header, Location, Mark, Record, align, decode_record, record_bytes};
use super::segment::Segment;
pub use super::segment::segment_name;
use crate::formats_gen::{RECORD_HEAD_BYTES, SEGMENT_PREFIX};
use crate::raft::messages::{BATCH, Entry, HardState, Payload};

/// The end of a write-ahead log.
#[derive(Clone, Copy, Default)]
pub struct Position {
    /// The last group's segment, or 0 if the log is empty.
    pub segment: u64,
    /// The last record's end offset within the segment.
    pub end: usize,
    /// The last group's number.
    pub group: u64,
    /// The running CRC after the last record.
    pub chain: u32,
}

/// The state rebuilt from the records read so far.
#[derive(Default)]
pub struct Replay {
    pub hard_state: HardState,
    pub mark: Option<Mark>,
    /// Consecutive entries, some of which the snapshot may cover. The payloads of `BATCH` entries
    /// are evicted: they stay on disk, at `locations`.
    pub entries: Vec<Entry>,
    pub locations: Locations,
    /// For each segment, the highest index written to it since the last `Install`.
    pub highest_index: BTreeMap<u64, u64>,
    /// The index of the last entry, which may be in a segment that was deleted.
    pub last_index: u64,
    /// The last segment with an entry or an `Install`, or 0.
    pub changed_in: u64,
}

impl Replay {
    fn apply(&mut self, record: Record, location: Location) -> Result<(), String> {
        match record {
            Record::Entry(entry) => return self.entry(entry, location),
            Record::HardState(hard_state) => self.hard_state = hard_state,
            Record::Mark(mark) => self.mark = Some(mark),
            Record::Install(mark) => {
                self.mark = Some(mark);
                self.last_index = 0;
                self.changed_in = location.segment;
                self.locations = Locations::default();
                self.entries.clear();
                self.highest_index
                    .values_mut()
                    .for_each(|highest| *highest = 0);
            }
        }
        Ok(())
    }

    fn entry(&mut self, entry: Entry, location: Location) -> Result<(), String> {
        if let (Some(first), Some(last)) = (self.entries.first(), self.entries.last()) {
            // The entry may come before the first known one, because old segments are deleted.
            let kept = entry.index.saturating_sub(first.index);
            if kept > self.entries.len() as u64 {
                return Err(format!(
                    "entry {} follows {} to {}",
                    entry.index, first.index, last.index
                ));
            }
            self.entries.truncate(kept as usize);
        }
        self.last_index = entry.index;
        self.changed_in = location.segment;
        self.locations.put(entry.index, location);
        let highest = self.highest_index.entry(location.segment).or_default();
        *highest = entry.index.max(*highest);
        self.entries.push(entry);
        Ok(())
    }
}

/// What a torn write has left: from the end of the valid data to the last byte that isn't zero.
pub struct Torn {
    pub segment: u64,
    pub offset: usize,
    pub length: usize,
}

/// The result of reading a log.
#[derive(Default)]
pub struct Recovered {
    pub replay: Replay,
    pub position: Position,
    /// The size of the last segment; 0 if nothing was ever written.
    pub segment_bytes: usize,
    /// The offset of the last valid header in the last segment.
    pub last_group: usize,
    /// That group's bytes, up to the end of its last valid record.
    pub last_bytes: Vec<u8>,
    /// At most two: a segment without a valid header, and the tail of the log's last segment.
    pub torn: Vec<Torn>,
    /// The segments of the log, in ascending order.
    pub segments: Vec<u64>,
    /// The segments that are unused, or left over from an interrupted deletion.
    pub surplus: Vec<u64>,
}

enum Failure {
    /// The offset of the damage in the current segment, and what it is.
    Damaged(usize, String),
    Io(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Failure::Io(error)
    }
}

fn segments_of(directory: &dyn Directory) -> io::Result<Vec<u64>> {
    let number_of = |name: String| {
        name.strip_prefix(SEGMENT_PREFIX)?
            .parse()
            .ok()
            .filter(|&number| segment_name(number) == name)
    };
    let mut numbers: Vec<u64> = directory
        .list()?
        .into_iter()
        .filter_map(number_of)
        .collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Return the end of an empty log. The chain starts from the low 32 bits of the log id.
fn beginning(log_id: u64) -> Position {
    Position {
        chain: log_id as u32,
        ..Position::default()
    }
}

/// Read the entire log, without changing it. Only what follows the last valid header can be a torn
/// write. An earlier bad header or record is an error, because acknowledged data may be lost.
pub fn read_log(directory: &dyn Directory, log_id: u64) -> Result<Recovered, OpenError> {
    let numbers = segments_of(directory)?;
    // Find the last valid header. After a crash, at most one headerless segment follows it.
    let mut headerless = Vec::new();
    let mut found = None;
    for &number in numbers.iter().rev() {
        let mut segment = Segment::open(directory, number)?;
        if let Some(last) = segment.last_header(log_id)? {
            found = Some((segment, last));
            break;
        }
        headerless.push(Torn {
            segment: number,
            offset: 0,
            length: segment.end_of_data(0)?,
        });
    }
    let oldest_of_several = match &headerless[..] {
        [_, .., oldest] => Some(oldest.segment),
        _ => None,
    };
    let mut torn: Vec<Torn> = headerless
        .into_iter()
        .filter(|tail| tail.length > 0)
        .collect();
    let Some((mut segment, last)) = found else {
        // Only a crash in the very first write leaves a log without a header.
        if !matches!(numbers[..], [] | [1]) {
            return Err(refusal(
                directory,
                numbers[0],
                0,
                "the whole log is unreadable",
            ));
        }
        return Ok(Recovered {
            position: beginning(log_id),
            torn,
            surplus: numbers,
            ..Recovered::default()
        });
    };
    if let Some(number) = oldest_of_several {
        return Err(refusal(
            directory,
            number,
            0,
            "the whole file is unreadable",
        ));
    }
    if segment.is_closed(log_id)? {
        let path = format!(
            "{}/{}",
            directory.label(),
            segment_name(last.segment.saturating_add(1))
        );
        let problem = format!(
            "{path} is missing or unreadable, although the previous segment says that it exists"
        );
        return Err(OpenError::lost(problem));
    }
    // Segments before a gap in the numbers are left over from an interrupted deletion.
    let mut first = last.segment;
    while first > 0 && numbers.binary_search(&(first - 1)).is_ok() {
        first -= 1;
    }
    let position = beginning(log_id);
    let replay = Replay::default();
    let mut reader = Replayer {
        directory,
        log_id,
        replay,
        segment: first,
        position,
        knows_position: first == 1,
    };
    let read = (first..last.segment).try_for_each(|number| reader.read_whole(number));
    let (last_bytes, is_torn) = match read.and_then(|()| reader.read_last(&mut segment, &last)) {
        Ok(found) => found,
        Err(Failure::Damaged(offset, what)) => {
            return Err(refusal(directory, reader.segment, offset, &what));
        }
        Err(Failure::Io(error)) => return Err(error.into()),
    };
    let Replayer {
        replay, position, ..
    } = reader;
    if is_torn {
        let length = segment.end_of_data(position.end)? - position.end;
        torn.push(Torn {
            segment: last.segment,
            offset: position.end,
            length,
        });
    }
    let (segments, surplus) = numbers
        .iter()
        .partition(|number| (first..=last.segment).contains(number));
    Ok(Recovered {
        replay,
        position,
        segment_bytes: segment.size,
        last_group: last.offset,
        last_bytes,
        torn,
        segments,
        surplus,
    })
}

fn refusal(directory: &dyn Directory, segment: u64, offset: usize, what: &str) -> OpenError {
    let path = format!("{}/{}", directory.label(), segment_name(segment));
    OpenError::lost(format!(
        "{path} is damaged at byte {offset} ({what}), and an interrupted write can't be the reason"
    ))
}

/// Reads segments in order, and checks that no group is out of sequence.
struct Replayer<'a> {
    directory: &'a dyn Directory,
    log_id: u64,
    replay: Replay,
    /// The segment that is being read, to which a `Failure::Damaged` refers.
    segment: u64,
    /// The end of what has been accepted so far.
    position: Position,
    /// Whether `position` is known. If older segments were deleted, the first header supplies it.
    knows_position: bool,
}

impl Replayer<'_> {
    /// Read a segment that is not the last. The next one's header says where its records end.
    fn read_whole(&mut self, number: u64) -> Result<(), Failure> {
        let mut segment = Segment::open(self.directory, number)?;
        self.segment = number + 1;
        let next_header = self.header(&mut Segment::open(self.directory, number + 1)?, 0)?;
        self.segment = number;
        let mut offset = 0;
        loop {
            let header = self.enter_group(&mut segment, offset)?;
            let stop = header.end().min(next_header.previous_end);
            self.replay_records(&mut segment, stop)?;
            if stop == next_header.previous_end {
                return Ok(());
            }
            offset = align(stop);
        }
    }

    /// Read the last segment. Return the intact start of its last group, and whether a torn write
    /// follows.
    fn read_last(
        &mut self,
        segment: &mut Segment,
        last: &Header,
    ) -> Result<(Vec<u8>, bool), Failure> {
        self.segment = last.segment;
        let mut offset = 0;
        while offset < last.offset {
            let stop = self.enter_group(segment, offset)?.end();
            self.replay_records(segment, stop)?;
            offset = align(stop);
        }
        // The store writes this group again, so it must get the very bytes that were checked. After
        // a failed sync, a second read could return others.
        let end = self.header(segment, offset)?.end();
        let mut group = segment.bytes(last.offset, end)?.to_vec();
        let stop = self.enter_group(segment, offset)?.end();
        let is_torn = match self.replay_records(segment, stop) {
            // Data after the records is torn padding, or a later write whose header was lost.
            Ok(()) => segment.end_of_data(stop)? > stop,
            Err(Failure::Damaged(..)) => true,
            Err(error) => return Err(error),
        };
        group.truncate(self.position.end - last.offset);
        Ok((group, is_torn))
    }

    fn header(&self, segment: &mut Segment, offset: usize) -> Result<Header, Failure> {
        let header = segment.header(offset, self.log_id)?;
        header.ok_or_else(|| Failure::Damaged(offset, "the header of a group is invalid".into()))
    }

    /// Check that the header at `offset` continues the log, move past it, and return it.
    fn enter_group(&mut self, segment: &mut Segment, offset: usize) -> Result<Header, Failure> {
        let header = self.header(segment, offset)?;
        let size = segment.size;
        let previous = self.position;
        if size != header.segment_bytes {
            let what = format!(
                "the file has {size} bytes instead of {}",
                header.segment_bytes
            );
            return Err(Failure::Damaged(size.min(header.segment_bytes), what));
        }
        let continues = Some(header.group) == previous.group.checked_add(1)
            && header.previous_end == previous.end
            && header.chain == previous.chain;
        if self.knows_position && !continues {
            return Err(Failure::Damaged(
                offset,
                "a group doesn't continue the previous one".into(),
            ));
        }
        if !self.knows_position {
            self.knows_position = true;
            self.replay.last_index = header.last_index;
        }
        self.position = Position {
            segment: self.segment,
            end: header.begin(),
            group: header.group,
            chain: header.chain,
        };
        Ok(header)
    }

    /// Read a group's records up to offset `stop`.
    fn replay_records(&mut self, segment: &mut Segment, stop: usize) -> Result<(), Failure> {
        let payload_of = |kind, bytes: &[u8]| {
            if kind == BATCH {
                Payload::evicted(bytes.len())
            } else {
                bytes.to_vec().into()
            }
        };
        while self.position.end != stop {
            let Position {
                end: offset, chain, ..
            } = self.position;
            let changed = || Failure::Damaged(offset, "a record has changed".into());
            let bytes_left = stop.min(segment.size).saturating_sub(offset);
            let head = segment.bytes(offset, offset + bytes_left.min(RECORD_HEAD_BYTES))?;
            let end = match record_bytes(head) {
                Some(size) if size <= bytes_left => offset + size,
                _ => return Err(changed()),
            };
            let (record, after) = decode_record(segment.bytes(offset, end)?, chain, payload_of)
                .ok_or_else(changed)?;
            let location = Location {
                segment: self.segment,
                offset: offset as u32,
                chain,
            };
            self.replay
                .apply(record, location)
                .map_err(|what| Failure::Damaged(end, what))?;
            self.position.end = end;
            self.position.chain = after;
        }
        Ok(())
    }
}
