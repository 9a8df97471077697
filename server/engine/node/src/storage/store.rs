//! Writes a node's Raft state to its directory. [`crate::storage`] explains the order of the
//! writes, and what a crash leaves.
//!
//! If `write` or `mark_snapshot` fails, the state on disk is unknown until the node restarts.

mod opening;
mod spare;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::mem::take;
use std::sync::{Arc, Mutex};

use self::spare::Spare;
use super::directory::Directory;
use super::identity::{Identity, write_identity};
use super::reader::{Locations, Reader};
use super::records::{ENTRY_OVERHEAD, HARD_STATE_BYTES, HEADER_BYTES, MARK_BYTES};
use super::records::{Encoder, Header, Location, Mark, align, encode_closing};
use super::wal::{Position, segment_name};
use crate::formats_gen::*;
use crate::raft::messages::{Entry, FOUND, HardState, Snapshot};
use crate::raft::saves::Save;
use crate::raft::state::Restored;

/// The capacity that the buffer for groups keeps between writes.
const BUFFER_BYTES_KEPT: usize = 256 << 10;

/// Segments start at `first` bytes, and double in size until they reach `largest`. A group that
/// needs more gets a segment of its own size. On a full disk, the segment after a torn write may be
/// smaller.
#[derive(Clone, Copy)]
pub struct Sizes {
    pub first: usize,
    pub largest: usize,
}

impl Default for Sizes {
    fn default() -> Self {
        Sizes {
            first: 4 << 20,
            largest: 16 << 20,
        }
    }
}

pub type Task = Box<dyn FnOnce() + Send>;

/// A store, and what it has recovered. All of that is synced.
pub struct Opened {
    pub store: Store,
    /// The payloads of its `BATCH` entries are evicted.
    pub restored: Restored,
    /// The contents of the file of `restored.snapshot`.
    pub snapshot_file: Option<Vec<u8>>,
}

/// A data directory that is open for writing.
///
/// # Invariants
///
/// - At most one group is unsynced, and the store is poisoned while it is. So nothing follows a
///   group whose write or sync has failed, and only the last group can be torn.
/// - A group begins in the sector after the previous one, or begins a segment. So writing it
///   touches no sector with earlier records.
/// - A group ends before its segment's last sector, which is for the closing marker. That is
///   written only once the next segment has a synced group.
/// - The log ends in the newest segment, which is never deleted. Each segment begins with the hard
///   state and the mark, so deleting older ones loses neither.
/// - A snapshot's file is synced before its mark is written, and deleted only after another mark is
///   synced.
/// - Segments are deleted oldest first, and only if the marked snapshot covers or has replaced all
///   their entries. So the log continues the snapshot without a gap.
/// - `hard_state`, `position`, `last_index` and all that a `Reader` sees describe synced data.
pub struct Store {
    pub identity: Identity,
    /// Messages for the operator about problems found while opening.
    pub notes: Vec<String>,
    /// Whether the log ended at a cut when the store was opened. See `recovery::is_cut`.
    pub was_cut: bool,
    /// Runs the task of creating a segment, possibly on another thread, and returns a task that
    /// waits for it.
    pub in_background: Box<dyn FnMut(Task) -> Task + Send>,
    /// Returns the size of the largest spare that the disk's free space allows.
    pub spare_bytes_max: Arc<dyn Fn() -> usize + Send + Sync>,
    /// Decides about an error in `with_retries`. It either waits and returns None, for another
    /// attempt, or returns the error to fail with. By default, nothing is retried.
    pub wait_to_retry: Box<dyn Fn(io::Error) -> Option<io::Error> + Send>,
    reader: Reader,
    sizes: Sizes,
    hard_state: HardState,
    /// The end of the last synced group.
    position: Position,
    /// The index of the last entry written, or 0 if none follows the last installed snapshot.
    last_index: u64,
    /// The number of the segment that is being written, or 0 before the first.
    segment: u64,
    /// The next group's offset within the segment.
    offset: usize,
    /// The segment's size without its closing marker.
    capacity: usize,
    /// For each segment of the log, the highest index written to it, even if that entry was
    /// superseded. It is 0 if there is none, or if an installed snapshot has replaced them all.
    highest_index: BTreeMap<u64, u64>,
    spare: Arc<Mutex<Spare>>,
    /// Blocks until the task that creates the spare has finished.
    wait_for_spare: Option<Task>,
    /// Whether a group was begun and not finished. A failed sync is never retried, because the
    /// system may have dropped the data and report success the second time.
    is_poisoned: bool,
    /// A scratch buffer for encoding groups.
    buffer: Vec<u8>,
}

impl Store {
    pub fn directory(&self) -> &Arc<dyn Directory> {
        &self.reader.directory
    }

    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Write `saves` in order as one group, and sync them. Only the first may have a snapshot, and
    /// `install` is then its file.
    pub fn write(&mut self, saves: &[Save], install: Option<&[u8]>) -> io::Result<()> {
        let snapshot = saves.first().and_then(|save| save.snapshot.clone());
        assert!(
            snapshot.is_some() == install.is_some()
                && saves.iter().skip(1).all(|save| save.snapshot.is_none()),
            "a snapshot must begin a group, with its file"
        );
        let mark = match snapshot.zip(install) {
            Some((snapshot, file)) => {
                let stage = || stage_snapshot(&**self.directory(), snapshot.clone(), file);
                Some(self.with_retries(stage)?)
            }
            None => None,
        };
        let entries = saves.iter().flat_map(|save| &save.entries);
        let entry_bytes: usize = entries
            .map(|entry| ENTRY_OVERHEAD + entry.payload.length())
            .sum();
        let need =
            entry_bytes + HARD_STATE_BYTES * saves.len() + MARK_BYTES * usize::from(mark.is_some());
        let mut encoder = self.begin_group(need)?;
        let mut locations = Vec::new();
        for save in saves {
            // The hard state comes first, so that a torn write never leaves entries without it.
            if let Some(hard_state) = save.hard_state {
                encoder.hard_state(hard_state);
            }
            if let Some(mark) = mark.as_ref().filter(|_| save.snapshot.is_some()) {
                encoder.mark(RECORD_INSTALL, mark);
            }
            for entry in &save.entries {
                let offset = (self.offset + HEADER_BYTES + encoder.length()) as u32;
                locations.push((
                    entry.index,
                    Location {
                        segment: self.segment,
                        offset,
                        chain: encoder.chain,
                    },
                ));
                encoder.entry(entry);
            }
        }
        self.finish_group(encoder)?;
        self.record_write(saves, mark, locations)?;
        self.prepare();
        Ok(())
    }

    /// Make a staged snapshot the current one, and delete the previous one. If a newer snapshot was
    /// installed in the meantime, the staged one is deleted instead.
    pub fn mark_snapshot(&mut self, mark: Mark) -> io::Result<()> {
        if let Some(current) = self.reader.mark() {
            if current == mark {
                return Ok(());
            }
            if current.snapshot.index > mark.snapshot.index {
                return self.directory().unlink(&mark.name());
            }
        }
        let mut encoder = self.begin_group(MARK_BYTES)?;
        encoder.mark(RECORD_MARK, &mark);
        self.finish_group(encoder)?;
        self.replace_mark(mark)?;
        self.prepare();
        Ok(())
    }

    /// Delete the segments whose entries are all in the snapshot, and none of them after `index`.
    pub fn drop_through(&mut self, index: u64) -> io::Result<()> {
        let limit = index.min(self.reader.mark().map_or(0, |mark| mark.snapshot.index));
        while let Some((&segment, &highest)) = self.highest_index.first_key_value() {
            if segment == self.position.segment || highest > limit {
                break;
            }
            debug_assert!(
                highest <= self.reader.mark().map_or(0, |mark| mark.snapshot.index),
                "the snapshot covers every entry of a deleted segment"
            );
            self.reader.contents().locations.drop_segment(segment);
            self.directory().unlink(&segment_name(segment))?;
            self.highest_index.remove(&segment);
        }
        Ok(())
    }

    /// Record that this node has contacted a cluster, so that it never founds one.
    pub fn note_cluster(&mut self, cluster_id: Vec<u8>) -> io::Result<()> {
        self.update_identity(Identity {
            cluster_id,
            ..self.identity
        })
    }

    /// Make a file that nothing refers to yet, as often as `wait_to_retry` allows. Unlike a write
    /// to the log, this is safe to repeat, because each attempt starts afresh.
    pub fn with_retries<T>(&self, make_file: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            let error = match make_file() {
                Ok(made) => return Ok(made),
                Err(error) => error,
            };
            if let Some(fatal) = (self.wait_to_retry)(error) {
                return Err(fatal);
            }
        }
    }

    // Groups

    /// Start a group with up to `need` bytes of records, in a new segment if they don't fit.
    fn begin_group(&mut self, need: usize) -> io::Result<Encoder> {
        if self.is_poisoned {
            return Err(io::Error::other(
                "a write failed, nothing more can be written",
            ));
        }
        debug_assert!(
            self.segment == self.position.segment
                && self.segment == self.highest_index.keys().next_back().copied().unwrap_or(0),
            "the log ends in the newest segment, which is never deleted"
        );
        // Only the end of `finish_group` clears this, so any error on the way leaves it set.
        self.is_poisoned = true;
        if self.offset + align(HEADER_BYTES + need) > self.capacity {
            self.roll_segment(
                align(HEADER_BYTES + need + HARD_STATE_BYTES + MARK_BYTES) + SECTOR_BYTES,
            )?;
        }
        let mut encoder = Encoder::new(self.position.chain, take(&mut self.buffer));
        if self.offset == 0 {
            // A segment repeats the current state, so that earlier ones can be deleted.
            encoder.hard_state(self.hard_state);
            if let Some(mark) = self.reader.mark() {
                encoder.mark(RECORD_MARK, &mark);
            }
        }
        Ok(encoder)
    }

    /// Write and sync a group. If it is a segment's first, close the previous segment.
    fn finish_group(&mut self, encoder: Encoder) -> io::Result<()> {
        let previous = self.position;
        let chain = encoder.chain;
        let header = Header {
            log_id: self.identity.log_id,
            segment: self.segment,
            group: next_number(previous.group)?,
            last_index: self.last_index,
            offset: self.offset,
            previous_end: previous.end,
            chain: previous.chain,
            length: encoder.length(),
            segment_bytes: self.capacity + SECTOR_BYTES,
        };
        let name = segment_name(self.segment);
        let group = encoder.finish(&header);
        debug_assert!(
            self.is_poisoned,
            "the store is poisoned while a group is unsynced"
        );
        debug_assert_eq!(
            self.offset,
            if self.segment == previous.segment {
                align(previous.end)
            } else {
                0
            },
            "a group begins in the sector after the previous one, or begins a segment"
        );
        debug_assert!(
            self.offset + group.len() <= self.capacity,
            "a group ends before the sector of the closing marker"
        );
        self.directory().write_at(&name, self.offset, &group)?;
        self.directory().sync(&name)?;
        if group.capacity() <= BUFFER_BYTES_KEPT {
            self.buffer = group;
        }
        self.position = Position {
            segment: self.segment,
            end: header.end(),
            group: header.group,
            chain,
        };
        if self.segment > previous.segment && previous.segment > 0 {
            self.close_segment(previous.segment)?;
        }
        self.offset = align(header.end());
        self.highest_index.entry(self.segment).or_default();
        self.is_poisoned = false;
        Ok(())
    }

    /// Write the marker with which recovery detects that the next segment is missing. It overwrites
    /// existing bytes, so it needs no free space unless the file system copies on write.
    fn close_segment(&self, segment: u64) -> io::Result<()> {
        let directory = self.directory();
        let name = segment_name(segment);
        let offset = directory
            .size(&name)?
            .checked_sub(SECTOR_BYTES)
            .ok_or(ErrorKind::UnexpectedEof)?;
        directory.write_at(
            &name,
            offset,
            &encode_closing(self.identity.log_id, segment),
        )?;
        directory.sync(&name)
    }

    /// Update the state in memory after a write, and delete obsolete files.
    fn record_write(
        &mut self,
        saves: &[Save],
        mark: Option<Mark>,
        locations: Vec<(u64, Location)>,
    ) -> io::Result<()> {
        let mut contents = self.reader.contents();
        if mark.is_some() {
            self.highest_index
                .values_mut()
                .for_each(|highest| *highest = 0);
            self.last_index = 0;
            contents.locations = Locations::default();
        }
        for (index, location) in locations {
            contents.locations.put(index, location);
            self.last_index = index;
            self.highest_index
                .entry(self.segment)
                .and_modify(|highest| *highest = index.max(*highest));
        }
        drop(contents);
        self.hard_state = saves
            .iter()
            .rev()
            .find_map(|save| save.hard_state)
            .unwrap_or(self.hard_state);
        let cluster = cluster_id(
            mark.as_ref().map(|mark| &mark.snapshot),
            saves.iter().map(|save| &save.entries[..]),
        );
        if let Some(mark) = mark {
            let index = mark.snapshot.index;
            self.replace_mark(mark)?;
            self.drop_through(index)?;
        }
        self.note_log(cluster)
    }

    /// Show readers a mark that has been synced, and delete the previous snapshot's file.
    fn replace_mark(&mut self, mark: Mark) -> io::Result<()> {
        let name = mark.name();
        let old = self.reader.contents().mark.replace(mark);
        let obsolete = match old {
            Some(old) if old.name() != name => old.name(),
            _ => return Ok(()),
        };
        match self.directory().unlink(&obsolete) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    // Identity

    /// Record that a log exists, so that recovery notices if it goes missing.
    fn note_log(&mut self, cluster_id: Vec<u8>) -> io::Result<()> {
        if cluster_id.is_empty() {
            return Ok(());
        }
        self.update_identity(Identity {
            cluster_id,
            has_log: true,
            ..self.identity
        })
    }

    fn update_identity(&mut self, identity: Identity) -> io::Result<()> {
        if identity != self.identity {
            self.with_retries(|| write_identity(&**self.directory(), &identity))?;
            self.identity = identity;
        }
        Ok(())
    }
}

/// Write and sync a snapshot file, which takes effect once `Store::mark_snapshot` is called. This
/// may run beside the store's own calls. If it fails, no partial file is left.
pub fn stage_snapshot(
    directory: &dyn Directory,
    snapshot: Snapshot,
    file: &[u8],
) -> io::Result<Mark> {
    let mark = Mark::of(snapshot, file);
    if let Err(error) = directory.put(&mark.name(), file) {
        _ = directory.unlink(&format!("{}{TEMPORARY_SUFFIX}", mark.name()));
        return Err(error);
    }
    Ok(mark)
}

/// Return whether an error means that the disk is full.
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

fn next_number(number: u64) -> io::Result<u64> {
    number
        .checked_add(1)
        .ok_or_else(|| io::Error::other("the log has used up its sequence numbers"))
}

/// Return the cluster id recorded in the log, or nothing if it isn't known yet.
fn cluster_id<'a>(
    snapshot: Option<&Snapshot>,
    runs: impl IntoIterator<Item = &'a [Entry]>,
) -> Vec<u8> {
    let mut first_entries = runs.into_iter().filter_map(<[Entry]>::first);
    let founding = first_entries.find(|entry| entry.kind == FOUND);
    match founding {
        Some(entry) => entry
            .payload
            .bytes()
            .iter()
            .copied()
            .take(CLUSTER_ID_BYTES)
            .collect(),
        None => snapshot.map_or(Vec::new(), |snapshot| {
            snapshot.configuration.cluster_id.clone()
        }),
    }
}
