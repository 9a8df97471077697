//! Keeps enough of the disk free for the snapshot that lets a node delete its log.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use ticketing_node::storage::store::Sizes;

/// A new segment may take the unreserved space divided by this number. It can't have all, because
/// its entries may also enlarge the snapshot.
const SEGMENT_PART: usize = 4;
/// Stands for None in `Space::reserved_bytes`.
const NO_RESERVATION: usize = usize::MAX;

/// The event loop calls `reserve`. The other methods may block.
pub struct Space {
    /// Returns the disk's free space. If that doesn't exceed the argument, it first waits until the
    /// deleted files have been freed.
    free_bytes: Box<dyn Fn(usize) -> usize + Send + Sync>,
    reserved_bytes: AtomicUsize,
}

impl Space {
    pub fn new(free_bytes: impl Fn(usize) -> usize + Send + Sync + 'static) -> Self {
        Space {
            free_bytes: Box::new(free_bytes),
            reserved_bytes: NO_RESERVATION.into(),
        }
    }

    /// Set the disk space to keep for the next snapshot, or None if the log may take it.
    pub fn reserve(&self, bytes: Option<usize>) {
        self.reserved_bytes
            .store(bytes.unwrap_or(NO_RESERVATION), Relaxed);
    }

    fn reserved_bytes(&self) -> Option<usize> {
        Some(self.reserved_bytes.load(Relaxed)).filter(|&bytes| bytes != NO_RESERVATION)
    }

    /// Return the free space that no snapshot needs.
    pub fn left(&self) -> usize {
        self.left_for(usize::MAX)
    }

    /// Like `left`, but don't wait for deleted files if more than `wanted` bytes are left anyway.
    fn left_for(&self, wanted: usize) -> usize {
        let reserved = self.reserved_bytes().unwrap_or(0);
        (self.free_bytes)(wanted.saturating_add(reserved)).saturating_sub(reserved)
    }

    /// Refuse a snapshot that can't fit, so that its retries don't keep the disk busy.
    pub fn check_snapshot(&self, bytes: usize) -> io::Result<()> {
        if (self.free_bytes)(bytes) < bytes {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "No space left on device",
            ));
        }
        Ok(())
    }

    /// Return the size in bytes of the largest segment that the store may create now.
    pub fn for_segment(&self) -> usize {
        match self.reserved_bytes() {
            // A restarted node can't apply its log, and so replace it, until it takes new entries.
            // Likewise, only new entries end the leases of a table whose snapshot doesn't fit.
            None => Sizes::default().first,
            Some(_) => self.left_for(SEGMENT_PART * Sizes::default().largest) / SEGMENT_PART,
        }
    }
}
