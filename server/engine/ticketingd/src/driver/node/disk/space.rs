//! Keeps enough of the disk free for the snapshot that lets a node delete its log.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use ticketing_node::storage::store::Sizes;

/// A segment may take this part of the space, because its entries may also enlarge the snapshot.
const SEGMENT_PART: usize = 4;
const NOTHING: usize = usize::MAX;

/// The event loop calls `reserve`. The other methods may block.
pub struct Space {
    /// See `RealDirectory::free_bytes`.
    free_bytes: Box<dyn Fn(usize) -> usize + Send + Sync>,
    reserved_bytes: AtomicUsize,
}

impl Space {
    pub fn new(free_bytes: impl Fn(usize) -> usize + Send + Sync + 'static) -> Self {
        Space {
            free_bytes: Box::new(free_bytes),
            reserved_bytes: NOTHING.into(),
        }
    }

    /// See `ClusterNode::reserved_bytes`.
    pub fn reserve(&self, bytes: Option<usize>) {
        self.reserved_bytes.store(bytes.unwrap_or(NOTHING), Relaxed);
    }

    fn reserved_bytes(&self) -> Option<usize> {
        Some(self.reserved_bytes.load(Relaxed)).filter(|&bytes| bytes != NOTHING)
    }

    /// Return the free space that no snapshot needs.
    pub fn left(&self) -> usize {
        self.left_for(usize::MAX)
    }

    fn left_for(&self, wanted: usize) -> usize {
        let reserved = self.reserved_bytes().unwrap_or(0);
        (self.free_bytes)(wanted.saturating_add(reserved)).saturating_sub(reserved)
    }

    /// See `Store::room`.
    pub fn for_segment(&self) -> usize {
        match self.reserved_bytes() {
            // A restarted node can't apply its log, and so replace it, until it takes new entries.
            None => Sizes::default().first,
            Some(_) => self.left_for(SEGMENT_PART * Sizes::default().largest) / SEGMENT_PART,
        }
    }
}
