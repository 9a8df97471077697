//! A node's storage, which persists Raft state and recovers it at startup.
//!
//! If `write` or `mark_snapshot` fails, the store accepts no further writes, and the state on disk is
//! unknown until the node restarts.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard};

use super::directory::{Directory, OpenError};
use super::identity::{write_identity, Identity};
use super::names::{is_leftover, is_torn};
use super::reader::{Contents, Places, Reader};
use super::records::{align, encode_closing, Encoder, Header, Mark, Place};
use super::records::{ENTRY_OVERHEAD, HARD_STATE_BYTES, HEADER_BYTES, MARK_BYTES};
use super::recovery::{identify, marked_snapshot, restored_state};
use super::wal::{read_log, segment_name, Position, Recovered, Torn};
use crate::formats_gen::*;
use crate::raft::messages::{Entry, HardState, Snapshot, FOUND};
use crate::raft::saves::Save;
use crate::raft::state::Restored;

/// How many files of interrupted writes are kept.
const KEPT_TORN: usize = 3;
/// The capacity that the buffer for groups keeps between writes.
const BUFFER_BYTES_KEPT: usize = 256 << 10;

/// Segments start at `first` bytes, and double in size until they reach `largest`.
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

pub struct Opened {
    pub store: Store,
    /// The payloads of its `BATCH` entries are evicted.
    pub restored: Restored,
    pub snapshot_file: Option<Vec<u8>>,
}

/// The next segment, which another thread may be creating.
#[derive(Default)]
struct Spare {
    bytes: usize,
    is_preparing: bool,
    shortage: Option<Arc<io::Error>>,
}

/// A data directory that is open for writing.
pub struct Store {
    pub identity: Identity,
    /// Messages for the operator about problems found while opening.
    pub notes: Vec<String>,
    /// Runs the task of creating a segment, possibly on another thread, and returns a task that waits for it.
    pub in_background: Box<dyn FnMut(Task) -> Task + Send>,
    /// Returns the size of the largest segment that may be prepared.
    pub room: Arc<dyn Fn() -> usize + Send + Sync>,
    /// Gets the errors with a file that nothing refers to yet, but that a write needs. If it returns None, the
    /// file is made anew.
    pub outwait: Box<dyn Fn(io::Error) -> Option<io::Error> + Send>,
    reader: Reader,
    sizes: Sizes,
    hard_state: HardState,
    position: Position,
    last_index: u64,
    segment: u64,
    /// The next group's offset within the segment.
    offset: usize,
    /// The segment's size without its closing marker.
    capacity: usize,
    highest: BTreeMap<u64, u64>,
    spare: Arc<Mutex<Spare>>,
    wait: Option<Task>,
    is_broken: bool,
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

    /// Like `open`, but `check` gets the state and the snapshot file before the first write.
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
            places: take(&mut log.replay.places),
        };
        let highest_of = |segment| {
            (
                segment,
                log.replay.highest.get(&segment).copied().unwrap_or(0),
            )
        };
        let mut store = Store {
            identity,
            notes: Vec::new(),
            in_background: Box::new(|task| {
                task();
                Box::new(|| ())
            }),
            room: Arc::new(|| usize::MAX),
            outwait: Box::new(Some),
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
            highest: log.segments.iter().copied().map(highest_of).collect(),
            spare: Arc::default(),
            wait: None,
            is_broken: false,
            buffer: Vec::new(),
        };
        store.begin(&log)?;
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

    /// The error that prevented the creation of another segment. While there is one, the log can't grow,
    /// and the rest of the current segment is reserved for votes.
    pub fn shortage(&self) -> Option<Arc<io::Error>> {
        lock(&self.spare).shortage.clone()
    }

    /// Write `saves` in order as one group, and sync them. Only the first may have a snapshot, and
    /// `install` is then its file.
    pub fn write(&mut self, saves: &[Save], install: Option<&[u8]>) -> io::Result<()> {
        let snapshots = saves
            .iter()
            .enumerate()
            .filter(|(_, save)| save.snapshot.is_some());
        assert!(
            snapshots.map(|(place, _)| place).eq(install.map(|_| 0)),
            "a snapshot must begin a group, with its file"
        );
        let snapshot = saves.first().and_then(|save| save.snapshot.clone());
        let stage = |snapshot: Snapshot, file| {
            self.patiently(|| stage_snapshot(&**self.directory(), snapshot.clone(), file))
        };
        let mark = snapshot
            .zip(install)
            .map(|(snapshot, file)| stage(snapshot, file))
            .transpose()?;
        let entries = saves.iter().flat_map(|save| &save.entries);
        let entry_bytes: usize = entries
            .map(|entry| ENTRY_OVERHEAD + entry.payload.length())
            .sum();
        let need =
            entry_bytes + HARD_STATE_BYTES * saves.len() + MARK_BYTES * usize::from(mark.is_some());
        let (mut encoder, mut places) = (self.begin_group(need)?, Vec::new());
        for save in saves {
            // The term and vote come first, so that an interrupted write never leaves entries without them.
            if let Some(hard_state) = save.hard_state {
                encoder.hard_state(hard_state);
            }
            if let Some(mark) = mark.as_ref().filter(|_| save.snapshot.is_some()) {
                encoder.mark(RECORD_INSTALL, mark);
            }
            for entry in &save.entries {
                let offset = (self.offset + HEADER_BYTES + encoder.length()) as u32;
                places.push((
                    entry.index,
                    Place {
                        segment: self.segment,
                        offset,
                        chain: encoder.chain,
                    },
                ));
                encoder.entry(entry);
            }
        }
        self.finish_group(encoder)?;
        self.follow(saves, mark, places)?;
        self.prepare();
        Ok(())
    }

    /// Make a staged snapshot the current one, and delete the previous one. If a newer snapshot was
    /// installed in the meantime, the staged one is deleted instead.
    pub fn mark_snapshot(&mut self, mark: Mark) -> io::Result<()> {
        if let Some(held) = self
            .reader
            .mark()
            .filter(|held| held.snapshot.index > mark.snapshot.index || *held == mark)
        {
            return if mark.name() == held.name() {
                Ok(())
            } else {
                self.directory().unlink(&mark.name())
            };
        }
        let mut encoder = self.begin_group(MARK_BYTES)?;
        encoder.mark(RECORD_MARK, &mark);
        self.finish_group(encoder)?;
        self.replace_mark(mark)?;
        self.prepare();
        Ok(())
    }

    /// Delete the segments whose entries are all in the snapshot, and none of them after `index`.
    pub fn drop_below(&mut self, index: u64) -> io::Result<()> {
        let limit = index.min(self.reader.mark().map_or(0, |mark| mark.snapshot.index));
        while let Some((&segment, &highest)) = self.highest.first_key_value() {
            if segment == self.position.segment || highest > limit {
                break;
            }
            self.reader.contents().places.drop_segment(segment);
            self.directory().unlink(&segment_name(segment))?;
            self.highest.remove(&segment);
        }
        Ok(())
    }

    /// Record that this node has contacted a cluster, so that it never founds one.
    pub fn note_cluster(&mut self, cluster_id: Vec<u8>) -> io::Result<()> {
        self.identify(Identity {
            cluster_id,
            ..self.identity
        })
    }

    /// Make a file that nothing refers to yet, as often as `outwait` allows.
    pub fn patiently<T>(&self, make_file: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            match make_file().map_err(&self.outwait) {
                Ok(made) => return Ok(made),
                Err(Some(error)) => return Err(error),
                Err(None) => {}
            }
        }
    }

    /// Create the next segment once the current one is half full. This is safe to retry.
    pub fn prepare(&mut self) {
        if self.offset * 2 < self.capacity {
            return;
        }
        let mut spare = lock(&self.spare);
        if spare.bytes > 0 || std::mem::replace(&mut spare.is_preparing, true) {
            return;
        }
        drop(spare);
        let (directory, spare, room) = (
            self.directory().clone(),
            self.spare.clone(),
            self.room.clone(),
        );
        let mut sizes = vec![
            self.next_bytes().max(self.sizes.first),
            self.next_bytes().min(self.sizes.first),
        ];
        sizes.dedup();
        self.wait = Some((self.in_background)(Box::new(move || {
            // If space is short, the smallest size may still fit.
            let (mut shortage, room) = (Some(Arc::new(ErrorKind::StorageFull.into())), room());
            for size in sizes.into_iter().filter(|&size| size <= room) {
                shortage = make_spare(&*directory, &spare, size).err().map(Arc::new);
                if shortage.is_none() {
                    break;
                }
            }
            let mut spare = lock(&spare);
            (spare.shortage, spare.is_preparing) = (shortage, false);
        })));
    }

    // Opening

    /// Clean up after the previous process, sync the recovered data, and write a new group. Raft may rely only on
    /// synced data. After the new group, damage to older data can't pass for an interrupted write.
    fn begin(&mut self, log: &Recovered) -> io::Result<()> {
        log.torn.iter().try_for_each(|torn| self.keep_aside(torn))?;
        self.clean(&log.surplus)?;
        if !log.segments.is_empty() {
            // After a failed sync, the system may return data that is not on disk.
            let name = segment_name(self.segment);
            self.directory()
                .write_at(&name, log.last_group, &log.last_bytes)?;
            self.directory().sync(&name)?;
        }
        if let [.., previous, _] = log.segments[..] {
            self.close(previous)?;
        }
        self.directory().sync_directory()?;
        if !log.torn.is_empty() {
            // If the discarded tail were overwritten, parts of it could reappear after a crash.
            self.offset = self.capacity;
        }
        let mut encoder = self.begin_group(HARD_STATE_BYTES)?;
        encoder.hard_state(self.hard_state);
        self.finish_group(encoder)
    }

    fn keep_aside(
        &mut self,
        &Torn {
            segment,
            offset,
            length,
        }: &Torn,
    ) -> io::Result<()> {
        let (directory, source) = (&self.reader.directory, segment_name(segment));
        let name = format!("{TORN_PREFIX}{segment:012}-{offset}");
        directory.put(&name, &directory.read_part(&source, offset, length)?)?;
        self.notes.push(format!(
            "the last write before the stop was interrupted: {length} bytes were removed from {source} at byte \
             {offset} and moved to {}/{name}",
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

    fn clean(&self, surplus: &[u64]) -> io::Result<()> {
        let held = self.reader.mark().map(|mark| mark.name());
        let is_litter = |name: &String| is_leftover(name) && Some(name) != held.as_ref();
        let litter = self.directory().list()?.into_iter().filter(is_litter);
        litter
            .chain(surplus.iter().copied().map(segment_name))
            .try_for_each(|name| self.directory().unlink(&name))
    }

    // Groups

    /// Start a group with room for `need` bytes.
    fn begin_group(&mut self, need: usize) -> io::Result<Encoder> {
        // After a failed write or sync, the state on disk is unknown until recovery has read it.
        if std::mem::replace(&mut self.is_broken, true) {
            return Err(io::Error::other(
                "a write failed, nothing more can be written",
            ));
        }
        if self.offset + align(HEADER_BYTES + need) > self.capacity {
            self.next_segment(
                align(HEADER_BYTES + need + HARD_STATE_BYTES + MARK_BYTES) + SECTOR_BYTES,
            )?;
        }
        let mut encoder = Encoder::new(self.position.chain, take(&mut self.buffer));
        if self.offset == 0 {
            // Earlier segments will be deleted.
            encoder.hard_state(self.hard_state);
            if let Some(mark) = self.reader.mark() {
                encoder.mark(RECORD_MARK, &mark);
            }
        }
        Ok(encoder)
    }

    fn finish_group(&mut self, encoder: Encoder) -> io::Result<()> {
        let (held, chain) = (self.position, encoder.chain);
        let header = Header {
            log_id: self.identity.log_id,
            segment: self.segment,
            group: next_number(held.group)?,
            last_index: self.last_index,
            offset: self.offset,
            previous_end: held.end,
            chain: held.chain,
            length: encoder.length(),
            segment_bytes: self.capacity + SECTOR_BYTES,
        };
        let (name, group) = (segment_name(self.segment), encoder.finish(&header));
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
        if self.segment > held.segment && held.segment > 0 {
            self.close(held.segment)?;
        }
        self.offset = align(header.end());
        self.highest.entry(self.segment).or_default();
        self.is_broken = false;
        Ok(())
    }

    /// Write the marker with which recovery detects that the next segment is missing. It overwrites existing bytes,
    /// so it fits on a full disk.
    fn close(&self, segment: u64) -> io::Result<()> {
        let (directory, name) = (self.directory(), segment_name(segment));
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
    fn follow(
        &mut self,
        saves: &[Save],
        mark: Option<Mark>,
        places: Vec<(u64, Place)>,
    ) -> io::Result<()> {
        let mut contents = self.reader.contents();
        if mark.is_some() {
            self.highest.values_mut().for_each(|highest| *highest = 0);
            (self.last_index, contents.places) = (0, Places::default());
        }
        for (index, place) in places {
            contents.places.put(index, place);
            self.last_index = index;
            self.highest
                .entry(self.segment)
                .and_modify(|highest| *highest = index.max(*highest));
        }
        drop(contents);
        self.hard_state = saves
            .iter()
            .rev()
            .find_map(|save| save.hard_state)
            .unwrap_or(self.hard_state);
        let found = cluster_id(
            mark.as_ref().map(|mark| &mark.snapshot),
            saves.iter().map(|save| &save.entries[..]),
        );
        if let Some(mark) = mark {
            let index = mark.snapshot.index;
            self.replace_mark(mark)?;
            self.drop_below(index)?;
        }
        self.note_log(found)
    }

    fn replace_mark(&mut self, mark: Mark) -> io::Result<()> {
        let name = mark.name();
        let old = self
            .reader
            .contents()
            .mark
            .replace(mark)
            .map(|old| old.name())
            .filter(|old| *old != name);
        match old.map(|old| self.directory().unlink(&old)) {
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    // Segments

    fn next_segment(&mut self, need: usize) -> io::Result<()> {
        if let Some(wait) = self.wait.take() {
            wait();
        }
        if lock(&self.spare).bytes < need {
            // The log waits for this file, which may also use the space that `room` keeps free.
            self.patiently(|| {
                make_spare(&**self.directory(), &self.spare, need.max(self.sizes.first))
            })?;
        }
        self.segment = next_number(self.segment)?;
        // The new name may need a new block in the directory.
        self.patiently(|| {
            self.directory()
                .rename(SPARE_FILE, &segment_name(self.segment))
        })?;
        self.directory().sync_directory()?;
        (self.capacity, self.offset) = (take(&mut lock(&self.spare).bytes) - SECTOR_BYTES, 0);
        Ok(())
    }

    fn next_bytes(&self) -> usize {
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
        self.identify(Identity {
            cluster_id,
            has_log: true,
            ..self.identity
        })
    }

    fn identify(&mut self, identity: Identity) -> io::Result<()> {
        if identity != self.identity {
            self.patiently(|| write_identity(&**self.directory(), &identity))?;
            self.identity = identity;
        }
        Ok(())
    }
}

/// Write and sync a snapshot file, which takes effect once `Store::mark_snapshot` is called. This may run
/// beside the store's own calls. If it fails, no partial file is left.
pub fn stage_snapshot(
    directory: &dyn Directory,
    snapshot: Snapshot,
    file: &[u8],
) -> io::Result<Mark> {
    let mark = Mark::of(snapshot, file);
    let discard =
        |_: &io::Error| _ = directory.unlink(&format!("{}{TEMPORARY_SUFFIX}", mark.name()));
    directory.put(&mark.name(), file).inspect_err(discard)?;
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
    made.inspect_err(|_| _ = directory.unlink(SPARE_FILE))?;
    let mut spare = lock(spare);
    (spare.bytes, spare.shortage) = (size, None);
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
    match runs
        .into_iter()
        .filter_map(<[Entry]>::first)
        .find(|entry| entry.kind == FOUND)
    {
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
