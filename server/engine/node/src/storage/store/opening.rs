//! Opens a data directory, and repairs what the previous process has left in it.

use std::io;
use std::mem::take;
use std::sync::{Arc, Mutex};

use super::{Opened, Sizes, Store, cluster_id};
use crate::formats_gen::{SECTOR_BYTES, TORN_PREFIX};
use crate::raft::state::Restored;
use crate::storage::directory::{Directory, OpenError};
use crate::storage::names::{is_leftover, is_snapshot, is_torn};
use crate::storage::reader::{Contents, Reader};
use crate::storage::records::{HARD_STATE_BYTES, align};
use crate::storage::recovery::{identify, is_cut, marked_snapshot, restored_state};
use crate::storage::wal::{Recovered, Torn, read_log, segment_name};

/// How many copies of torn writes are kept.
const KEPT_TORN: usize = 3;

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
            was_cut: is_cut(&*directory, &log)?,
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
}
