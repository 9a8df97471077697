//! Writes a node's Raft state to its directory, and recovers it at startup. [`crate::storage`]
//! explains the order of the writes, and what a crash leaves.
//!
//! If `write` or `mark_snapshot` fails, the state on disk is unknown until the node restarts.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard};

use super::directory::{Directory, OpenError};
use super::identity::{Identity, write_identity};
use super::names::{is_leftover, is_snapshot, is_torn};
use super::reader::{Contents, Locations, Reader};
use super::records::{ENTRY_OVERHEAD, HARD_STATE_BYTES, HEADER_BYTES, MARK_BYTES};
use super::records::{Encoder, Header, Location, Mark, align, encode_closing};
use super::recovery::{identify, marked_snapshot, restored_state};
use super::wal::{Position, Recovered, Torn, read_log, segment_name};
use crate::formats_gen::*;
use crate::raft::messages::{Entry, FOUND, HardState, Snapshot};
use crate::raft::saves::Save;
use crate::raft::state::Restored;

/// How many copies of torn writes are kept.
const KEPT_TORN: usize = 3;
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

/// The next segment, which another thread may be creating.
#[derive(Default)]
struct Spare {
    /// The size of the file once it is synced, and 0 until then.
    bytes: usize,
    /// Whether the task that creates the file has yet to finish.
    is_preparing: bool,
    /// Why the last attempt failed, until one succeeds.
    shortage: Option<Arc<io::Error>>,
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
    /// Open a data directory. `entropy` supplies the identity of a new one.
    pub fn open(
        directory: Arc<dyn Directory>,
        entropy: &mut dyn FnMut() -> u64,
        sizes: Sizes,
    ) -> Result<Opened, OpenError> {
        Store::open_checked(directory, entropy, sizes, |_, _| Ok(()))
    }

    /// Like `open`, but `check` gets the state and the snapshot file before the log is changed.
    pub fn open_checked(
        directory: Arc<dyn Directory>,
        entropy: &mut dyn FnMut() -> u64,
        sizes: Sizes,
        check: impl FnOnce(&Restored, Option<&[u8]>) -> Result<(), OpenError>,
    ) -> Result<Opened, OpenError> {
        let identity = identify(&*directory, entropy)?;
        let mut log = read_log(&*directory, identity.log_id)?;
        let snapshot_file = log
            .replay
            .mark
            .as_ref()
            .map(|mark| marked_snapshot(&*directory, mark))
            .transpose()?;
        let restored = restored_state(&*directory, &mut log.replay, &identity)?;
        check(&restored, snapshot_file.as_deref())?;
        let contents = Contents {
            mark: log.replay.mark.take(),
            locations: take(&mut log.replay.locations),
        };
        let highest_of = |segment| {
            (
                segment,
                log.replay.highest_index.get(&segment).copied().unwrap_or(0),
            )
        };
        let mut store = Store {
            identity,
            notes: Vec::new(),
            in_background: Box::new(|task| {
                task();
                Box::new(|| ())
            }),
            spare_bytes_max: Arc::new(|| usize::MAX),
            wait_to_retry: Box::new(Some), // Every error is final.
            reader: Reader {
                directory,
                contents: Arc::new(Mutex::new(contents)),
            },
            sizes,
            hard_state: log.replay.hard_state,
            position: log.position,
            last_index: log.replay.last_index,
            segment: log.position.segment,
            offset: align(log.position.end),
            capacity: log.segment_bytes.saturating_sub(SECTOR_BYTES),
            highest_index: log.segments.iter().copied().map(highest_of).collect(),
            spare: Arc::default(),
            wait_for_spare: None,
            is_poisoned: false,
            buffer: Vec::new(),
        };
        store.repair(&log)?;
        store.note_log(cluster_id(
            restored.snapshot.as_ref(),
            [&restored.entries[..]],
        ))?;
        Ok(Opened {
            store,
            restored,
            snapshot_file,
        })
    }

    pub fn directory(&self) -> &Arc<dyn Directory> {
        &self.reader.directory
    }

    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// The error that prevented the creation of another segment. While there is one, the log can't
    /// grow, and the rest of the current segment is reserved for votes.
    pub fn shortage(&self) -> Option<Arc<io::Error>> {
        lock(&self.spare).shortage.clone()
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

    /// Create the next segment once the current one is half full. This is safe to retry.
    pub fn prepare(&mut self) {
        if self.offset * 2 < self.capacity {
            return;
        }
        let mut spare = lock(&self.spare);
        if spare.bytes > 0 || spare.is_preparing {
            return;
        }
        spare.is_preparing = true;
        drop(spare);
        let directory = self.directory().clone();
        let spare = self.spare.clone();
        let spare_bytes_max = self.spare_bytes_max.clone();
        let mut sizes = vec![
            self.next_segment_bytes().max(self.sizes.first),
            self.next_segment_bytes().min(self.sizes.first),
        ];
        sizes.dedup();
        self.wait_for_spare = Some((self.in_background)(Box::new(move || {
            // If space is short, the smallest size may still fit.
            let mut shortage = Some(Arc::new(ErrorKind::StorageFull.into()));
            let bytes_max = spare_bytes_max();
            for size in sizes.into_iter().filter(|&size| size <= bytes_max) {
                shortage = make_spare(&*directory, &spare, size).err().map(Arc::new);
                if shortage.is_none() {
                    break;
                }
            }
            let mut spare = lock(&spare);
            spare.shortage = shortage;
            spare.is_preparing = false;
        })));
    }

    // Opening

    /// Clean up after the previous process, sync the recovered data, and write a new group. Raft
    /// may rely only on synced data. After the new group, damage to older data can't pass for a
    /// torn write.
    fn repair(&mut self, log: &Recovered) -> io::Result<()> {
        // On a full disk, the copies and the next segment need the spare's space.
        self.delete_files(|name| is_leftover(name) && !is_snapshot(name))?;
        log.torn
            .iter()
            .try_for_each(|torn| self.copy_torn_write(torn))?;
        for &segment in &log.surplus {
            self.directory().unlink(&segment_name(segment))?;
        }
        if !log.segments.is_empty() {
            // After a failed sync, the page cache may hold data that is not on disk, and that
            // another sync would skip. So the same bytes are written again.
            let name = segment_name(self.segment);
            self.directory()
                .write_at(&name, log.last_group, &log.last_bytes)?;
            self.directory().sync(&name)?;
        }
        // Until that sync, a power failure could have brought the previous mark back.
        let marked = self.reader.mark().map(|mark| mark.name());
        self.delete_files(|name| is_snapshot(name) && Some(name) != marked.as_deref())?;
        if let [.., previous, _] = log.segments[..] {
            self.close_segment(previous)?;
        }
        self.directory().sync_directory()?;
        if !log.torn.is_empty() {
            // Treat the segment as full, to force a new one. If the discarded tail were
            // overwritten, parts of it could reappear after a crash.
            self.offset = self.capacity;
            self.make_spare_that_fits()?;
        }
        let mut encoder = self.begin_group(HARD_STATE_BYTES)?;
        encoder.hard_state(self.hard_state);
        self.finish_group(encoder)
    }

    /// Create the segment that follows a torn write, with a smaller size if the disk is full. The
    /// deleted spare may have freed only `Sizes::first` bytes, and the copies took some of them.
    fn make_spare_that_fits(&self) -> io::Result<()> {
        let make = |size| make_spare(&**self.directory(), &self.spare, size);
        let first = self.sizes.first;
        for size in [first, align(first / 2)] {
            match make(size) {
                Err(error) if is_full(&error) => {}
                result => return result,
            }
        }
        make(align(first / 4))
    }

    /// Copy torn bytes to a file for the operator. They leave the log, but this doesn't erase them
    /// from their segment.
    fn copy_torn_write(&mut self, torn: &Torn) -> io::Result<()> {
        let Torn {
            segment,
            offset,
            length,
        } = *torn;
        let directory = &self.reader.directory;
        let source = segment_name(segment);
        let name = format!("{TORN_PREFIX}{segment:012}-{offset}");
        directory.put(&name, &directory.read_part(&source, offset, length)?)?;
        self.notes.push(format!(
            "the end of the log is unreadable: {length} bytes at byte {offset} of {source} were \
             skipped, and copied to {}/{name}. Either a write was interrupted, which is harmless, \
             or the disk has damaged the last write, which may have held a grant",
            directory.label()
        ));
        let kept: Vec<String> = directory
            .list()?
            .into_iter()
            .filter(|name| is_torn(name))
            .collect();
        kept[..kept.len().saturating_sub(KEPT_TORN)]
            .iter()
            .try_for_each(|old| directory.unlink(old))
    }

    fn delete_files(&self, matches: impl Fn(&str) -> bool) -> io::Result<()> {
        for name in self.directory().list()? {
            if matches(&name) {
                self.directory().unlink(&name)?;
            }
        }
        Ok(())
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

    // Segments

    /// Turn the spare into the next segment, of at least `need` bytes.
    fn roll_segment(&mut self, need: usize) -> io::Result<()> {
        let pending = self.wait_for_spare.take();
        if let Some(wait) = pending {
            wait();
        }
        if lock(&self.spare).bytes < need {
            // The log waits for this file, so `spare_bytes_max` doesn't limit its size.
            self.with_retries(|| {
                make_spare(&**self.directory(), &self.spare, need.max(self.sizes.first))
            })?;
        }
        self.segment = next_number(self.segment)?;
        // The new name may need a new block in the directory.
        self.with_retries(|| {
            self.directory()
                .rename(SPARE_FILE, &segment_name(self.segment))
        })?;
        self.directory().sync_directory()?;
        let segment_bytes = take(&mut lock(&self.spare).bytes);
        self.capacity = segment_bytes - SECTOR_BYTES;
        self.offset = 0;
        Ok(())
    }

    fn next_segment_bytes(&self) -> usize {
        self.sizes
            .first
            .max(2 * (self.capacity + SECTOR_BYTES))
            .min(self.sizes.largest)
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

fn lock(spare: &Mutex<Spare>) -> MutexGuard<'_, Spare> {
    spare.lock().expect("no panic in another thread")
}

fn make_spare(directory: &dyn Directory, spare: &Mutex<Spare>, size: usize) -> io::Result<()> {
    lock(spare).bytes = 0;
    let made = directory
        .create(SPARE_FILE, size)
        .and_then(|()| directory.sync(SPARE_FILE));
    if made.is_err() {
        _ = directory.unlink(SPARE_FILE);
        return made;
    }
    let mut spare = lock(spare);
    spare.bytes = size;
    spare.shortage = None;
    Ok(())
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
