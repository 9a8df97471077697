//! Tracks the callers that wait for a snapshot, such as a backup.

use std::sync::mpsc::{Sender, channel};

use ticketing_node::cluster::values::File;

use crate::backend::SnapshotWaiter;

/// Each waiter has the entry that its snapshot must cover.
#[derive(Default)]
pub struct SnapshotWaiters(Vec<(u64, Sender<Result<File, String>>)>);

impl SnapshotWaiters {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, index: u64) -> SnapshotWaiter {
        let (sender, waiter) = channel();
        self.0.push((index, sender));
        waiter
    }

    /// Give the snapshot at `index` to the callers for whom it is recent enough.
    pub fn deliver(&mut self, index: u64, file: &File) {
        self.0.retain(|(wanted, sender)| {
            if index >= *wanted {
                _ = sender.send(Ok(file.clone()));
            }
            index < *wanted
        });
    }

    pub fn fail(&mut self, reason: &str) {
        self.0
            .drain(..)
            .for_each(|(_, sender)| _ = sender.send(Err(reason.into())));
    }
}
