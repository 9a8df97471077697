//! Creates the log's next segment ahead of time, and switches to it.

use std::io::{self, ErrorKind};
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard};

use super::{Store, is_full, next_number};
use crate::formats_gen::{SECTOR_BYTES, SPARE_FILE};
use crate::storage::directory::Directory;
use crate::storage::records::align;
use crate::storage::wal::segment_name;

/// The next segment, which another thread may be creating.
#[derive(Default)]
pub(super) struct Spare {
    /// The size of the file once it is synced, and 0 until then.
    bytes: usize,
    /// Whether the task that creates the file has yet to finish.
    is_preparing: bool,
    /// Why the last attempt failed, until one succeeds.
    shortage: Option<Arc<io::Error>>,
}

impl Store {
    /// The error that prevented the creation of another segment. While there is one, the log can't
    /// grow, and the rest of the current segment is reserved for votes.
    pub fn shortage(&self) -> Option<Arc<io::Error>> {
        lock(&self.spare).shortage.clone()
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

    /// Create the segment that follows a torn write, with a smaller size if the disk is full. The
    /// deleted spare may have freed only `Sizes::first` bytes, and the copies took some of them.
    pub(super) fn make_spare_that_fits(&self) -> io::Result<()> {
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

    /// Turn the spare into the next segment, of at least `need` bytes.
    pub(super) fn roll_segment(&mut self, need: usize) -> io::Result<()> {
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
