//! Reads entries and the snapshot of a store that another thread is writing to.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use super::directory::Directory;
use super::records::{Location, Mark, Record, decode_record, record_bytes};
use super::segment::{Segment, segment_name};
use crate::formats_gen::{RECORD_HEAD_BYTES, SEGMENT_PREFIX};
use crate::raft::messages::Entry;

/// Linux, macOS and the BSDs agree on this number, and `ErrorKind` has no name for it.
const EIO: i32 = 5;

/// Where the records of consecutive entries are on disk.
#[derive(Default)]
pub struct Locations {
    /// The index of the entry at the front of `locations`.
    first: u64,
    /// In ascending order of segment and offset.
    locations: VecDeque<Location>,
}

impl Locations {
    /// Record an entry's location, and forget the entries that it replaces.
    pub(super) fn put(&mut self, index: u64, location: Location) {
        debug_assert!(
            self.locations.back().is_none_or(
                |last| (last.segment, last.offset) < (location.segment, location.offset)
            ),
            "a new record lies after all earlier ones"
        );
        match index.checked_sub(self.first) {
            Some(kept) if kept <= self.locations.len() as u64 => {
                self.locations.truncate(kept as usize)
            }
            _ => {
                *self = Locations {
                    first: index,
                    locations: VecDeque::new(),
                }
            }
        }
        self.locations.push_back(location);
    }

    /// Forget the entries in this segment and all earlier ones.
    pub(super) fn drop_segment(&mut self, segment: u64) {
        let count = self
            .locations
            .partition_point(|location| location.segment <= segment);
        self.locations.drain(..count);
        self.first = self.first.saturating_add(count as u64);
    }

    fn get(&self, index: u64) -> Option<Location> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.locations.get(at).copied()
    }
}

/// What a store shares with its readers. It refers only to synced data.
pub(super) struct Contents {
    pub mark: Option<Mark>,
    pub locations: Locations,
}

#[derive(Debug)]
pub enum SnapshotError {
    /// The file no longer has the bytes that were written.
    Bad(String),
    Io(io::Error),
}

/// A handle for reading a store from any thread. It checks each CRC again.
#[derive(Clone)]
pub struct Reader {
    pub(super) directory: Arc<dyn Directory>,
    pub(super) contents: Arc<Mutex<Contents>>,
}

impl Reader {
    pub(super) fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().expect("no panic in another thread")
    }

    /// The mark of the current snapshot.
    pub fn mark(&self) -> Option<Mark> {
        self.contents().mark.clone()
    }

    /// Return the entries from `first` to `last` with their payloads, or as many as reach
    /// `limit_bytes`. They must be synced. It is an error if one has been deleted or damaged.
    pub fn read_entries(
        &self,
        first: u64,
        last: u64,
        limit_bytes: usize,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut size = 0;
        let mut open: Option<Segment> = None;
        for index in first..=last {
            let gone = || {
                io::Error::new(
                    ErrorKind::NotFound,
                    format!("entry {index} is no longer in the log"),
                )
            };
            let location = self.contents().locations.get(index).ok_or_else(gone)?;
            let segment = match &mut open {
                Some(segment) if segment.number == location.segment => segment,
                _ => open.insert(Segment::open(&*self.directory, location.segment)?),
            };
            let offset = location.offset as usize;
            let length =
                record_bytes(segment.bytes(offset, offset + RECORD_HEAD_BYTES)?).unwrap_or(0);
            let data = segment.bytes(offset, offset.saturating_add(length))?;
            match decode_record(data, location.chain, |_, payload| payload.to_vec().into()) {
                Some((Record::Entry(entry), _)) if entry.index == index => entries.push(entry),
                _ => {
                    let path = format!(
                        "{}/{}",
                        self.directory.label(),
                        segment_name(location.segment)
                    );
                    return Err(io::Error::new(
                        ErrorKind::InvalidData,
                        format!("{path} is damaged at byte {offset}"),
                    ));
                }
            }
            size += length;
            if size >= limit_bytes {
                break;
            }
        }
        Ok(entries)
    }

    /// Return the file of the snapshot at `index`, or None if that snapshot has been superseded.
    pub fn read_snapshot(&self, index: u64) -> Result<Option<Vec<u8>>, SnapshotError> {
        let Some(mark) = self.mark().filter(|mark| mark.snapshot.index == index) else {
            return Ok(None);
        };
        let problem = match self.directory.read(&mark.name()) {
            Ok(file) if mark.matches(&file) => return Ok(Some(file)),
            Ok(_) => "is damaged".into(),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) =>
            {
                "is missing".into()
            }
            Err(error) if error.raw_os_error() == Some(EIO) => {
                format!("can't be read ({})", crate::explain(&error))
            }
            Err(error) => return Err(SnapshotError::Io(error)),
        };
        // The store may have replaced the snapshot, and deleted this file, during the read.
        if self.mark().as_ref() != Some(&mark) {
            return Ok(None);
        }
        Err(SnapshotError::Bad(format!(
            "{}/{} {problem}",
            self.directory.label(),
            mark.name()
        )))
    }

    /// Return the total size of the log segments.
    pub fn wal_bytes(&self) -> io::Result<u64> {
        let names = self
            .directory
            .list()?
            .into_iter()
            .filter(|name| name.starts_with(SEGMENT_PREFIX));
        // The store may delete a segment at any moment.
        Ok(names
            .filter_map(|name| self.directory.size(&name).ok())
            .map(|size| size as u64)
            .sum())
    }
}
