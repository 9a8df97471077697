//! Carries out the effects of a node in the order that Raft requires. The server and the simulator
//! both use this module, so the simulator can detect a wrong order.

use std::collections::VecDeque;

use super::node::ClusterNode;
use super::values::{Compacted, File, NodeEffects, Outgoing};
use crate::raft::messages::{Message, Snapshot};
use crate::raft::saves::Save;
use crate::raft::succession::Succession;
use crate::storage::stop_files::StopFile;

/// Performs I/O for a node. No method may block on the disk or on a peer.
pub trait NodeIo {
    /// Send a message, which may get lost. An `InstallSnapshot` goes together with its file, and
    /// the evicted payloads of an `Append` must be read first. If either fails, close the
    /// connection to the peer.
    fn send(&mut self, message: Outgoing);
    /// Follows each series of calls to `send`, so that its messages can share their packets.
    fn flush(&mut self) {}
    /// Write `save` and sync it, after all earlier ones. `install` is the file of its snapshot.
    fn save(&mut self, save: Save, install: Option<File>);
    /// Write a snapshot, delete the log up to its base, and then call
    /// `Interpreter::snapshot_written`.
    fn store_snapshot(&mut self, compacted: Compacted);
    /// Start `snapshot_file::make`, for `ClusterNode::snapshot_made`. The entry is already on disk.
    fn make_snapshot(&mut self, index: u64);
    /// Start reading some or all of these entries, for `ClusterNode::entries_read`.
    fn read_entries(&mut self, first: u64, last: u64);
    /// Write the id into the identity file, before any later save.
    fn store_cluster_id(&mut self, cluster_id: Vec<u8>);
    /// Write the file `replaced`, before any later snapshot takes effect.
    fn store_succession(&mut self, succession: Succession);
    /// Close the connection to a peer, and send it nothing until it has connected again.
    fn disconnect(&mut self, node_id: u64, reason: &'static str);
    /// Write the file that keeps this node from starting again. A call to `end` follows.
    fn write_stop_file(&mut self, file: StopFile);
    /// End the process, because the node can't safely continue.
    fn end(&mut self, reason: String);
}

/// Executes a node's effects. A restarted node needs a new one.
///
/// # Invariants
///
/// - A message in `NodeEffects::after_sync`, such as a vote or an acknowledgement, is sent only
///   once every save up to and including that of its own turn is synced. A crash therefore can't
///   undo what a peer has been told.
/// - Such messages wait in the order of their saves, and are sent in that order. Messages that need
///   no sync may overtake them.
#[derive(Default)]
pub struct Interpreter {
    /// The messages that wait for a save, with its number, in the order of the saves.
    waiting: VecDeque<(u64, Vec<Message>)>,
    /// The snapshot that this node has made or received, until it is on disk.
    unstored: Option<(Snapshot, File)>,
    /// The number of the save that writes `unstored`, if it was received.
    installed_by: Option<u64>,
}

impl Interpreter {
    /// End a node's turn and perform its I/O. Return when the next turn is due, or `NEVER`.
    pub fn run_turn<S>(
        &mut self,
        node: &mut ClusterNode<S>,
        io: &mut impl NodeIo,
        now: u64,
    ) -> u64 {
        self.carry_out(node.end_turn(now), io);
        let (due_ns, effects) = node.apply(now);
        self.carry_out(effects, io);
        due_ns
    }

    /// Start the I/O that a node has requested, and keep the messages that must wait for `synced`.
    pub fn carry_out(&mut self, effects: NodeEffects, io: &mut impl NodeIo) {
        // This comes first, because the messages may have entries that an old peer can't read.
        for (node_id, reason) in effects.disconnect {
            io.disconnect(node_id, reason);
        }
        if let Some(cluster_id) = effects.met_cluster {
            io.store_cluster_id(cluster_id);
        }
        // This comes before a snapshot, which may remove the first grant from the log.
        if let Some(succession) = effects.succession {
            io.store_succession(succession);
        }
        // The messages go first, so that this node and its peers can write in parallel.
        for message in effects.now {
            io.send(message);
        }
        io.flush();
        if let Some(save) = effects.save {
            debug_assert!(
                effects.after_sync.is_empty() || effects.after >= save.number,
                "messages wait for the save of their own turn"
            );
            if let Some(snapshot) = &save.snapshot {
                let file = effects
                    .install
                    .clone()
                    .expect("the file of the save's snapshot");
                self.unstored = Some((snapshot.clone(), file));
                self.installed_by = Some(save.number);
            }
            io.save(save, effects.install);
        }
        if !effects.after_sync.is_empty() {
            debug_assert!(
                self.waiting
                    .back()
                    .is_none_or(|(previous, _)| *previous <= effects.after),
                "messages wait in the order of their saves"
            );
            self.waiting.push_back((effects.after, effects.after_sync));
        }
        if let Some(compacted) = effects.compacted {
            self.unstored = Some((compacted.snapshot.clone(), compacted.file.clone()));
            self.installed_by = None;
            io.store_snapshot(compacted);
        }
        if let Some(index) = effects.make_snapshot {
            io.make_snapshot(index);
        }
        if let Some((first, last)) = effects.read_entries {
            io.read_entries(first, last);
        }
        if let Some(stop) = effects.stop {
            if let Some(file) = stop.file {
                io.write_stop_file(file);
            }
            io.end(stop.reason);
        }
    }

    /// Send the messages that were waiting for the saves up to `number`.
    pub fn synced(&mut self, number: u64, io: &mut impl NodeIo) {
        if self.installed_by.is_some_and(|save| save <= number) {
            self.installed_by = None;
            self.unstored = None;
        }
        let count = self
            .waiting
            .iter()
            .take_while(|(after, _)| *after <= number)
            .count();
        for (_, messages) in self.waiting.drain(..count) {
            for message in messages {
                io.send(Outgoing::Raft(message));
            }
        }
        io.flush();
    }

    /// Handle the result of `NodeIo::store_snapshot`. A turn must follow. Until the file is on
    /// disk, peers and backups get the copy in memory.
    pub fn snapshot_written<S>(
        &mut self,
        node: &mut ClusterNode<S>,
        snapshot: &Snapshot,
        is_stored: bool,
        now: u64,
    ) {
        node.snapshot_written(snapshot, is_stored, now);
        self.unstored
            .take_if(|(unstored, _)| is_stored && unstored == snapshot);
    }

    /// Return a snapshot's file if it is still in memory.
    pub fn file_of(&self, snapshot: &Snapshot) -> Option<File> {
        self.unstored
            .as_ref()
            .filter(|(unstored, _)| unstored == snapshot)
            .map(|(_, file)| file.clone())
    }
}
