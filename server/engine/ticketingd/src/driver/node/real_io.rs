//! Carries out a node's effects. Whatever may block runs on another thread, which reports to the
//! next turn.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use mio::Waker;
use ticketing_node::cluster::effects::NodeIo;
use ticketing_node::cluster::node::ReadSnapshot;
use ticketing_node::cluster::replica::Checksum;
use ticketing_node::cluster::snapshot_file::{self, PIECE_BYTES};
use ticketing_node::cluster::values::{Compacted, File, Outgoing};
use ticketing_node::explain;
use ticketing_node::raft::messages::{Body, Entry, Message};
use ticketing_node::raft::saves::Save;
use ticketing_node::raft::succession::Succession;
use ticketing_node::storage::reader::{Reader, SnapshotError};
use ticketing_node::storage::stop_files::StopFile;

use super::disk::space::Space;
use super::disk::writer::{self, Job, Writer};
use super::peers::Peers;
use crate::driver::os::system;
use crate::driver::os::threads::Worker;
use crate::failure::lacks_descriptors;

/// How often a read is tried again while there is no descriptor for it.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// What another thread reports to the event loop.
pub enum Event {
    Writer(writer::Event),
    /// `EntriesRead` will follow once there is a descriptor for the log.
    EntriesDelayed(io::Error),
    /// Entries that the node must apply but doesn't have in memory, from this index on.
    EntriesRead(u64, Result<Vec<Entry>, String>),
    /// The snapshot at this index was built by replaying the log: its file, and the checksum that
    /// the node compares with that of its live table.
    SnapshotMade(u64, (Vec<u8>, Checksum)),
    /// Why the snapshot at this index couldn't be built.
    SnapshotFailed(u64, String),
    /// The file of the stored snapshot at this index, or None if a newer one has replaced it. The
    /// message is the `InstallSnapshot` that the file is for, if any.
    SnapshotRead(u64, Result<Option<Vec<u8>>, SnapshotError>, Option<Message>),
    /// The snapshot that a leader has sent, and its table if there was memory for that.
    SnapshotDecoded(Message, File, Option<Box<ReadSnapshot>>),
    /// A leader's snapshot that doesn't fit on the disk.
    SnapshotTooLarge(Message, File),
}

/// Hands an event to the event loop, from any thread.
#[derive(Clone)]
pub struct Inbox {
    pub sender: Sender<Event>,
    pub waker: Arc<Waker>,
}

impl Inbox {
    pub fn put(&self, event: Event) {
        _ = self.sender.send(event);
        _ = self.waker.wake();
    }
}

/// The effects of a turn that the driver must follow up.
#[derive(Default)]
pub struct TurnReport {
    /// The snapshot that the node has finished.
    pub compacted: Option<Compacted>,
    /// The index and the file of the snapshot that the node has taken from its leader.
    pub installed: Option<(u64, File)>,
    /// The `InstallSnapshot` messages, which need their files.
    pub offers: Vec<Message>,
    /// Why the node has ended.
    pub ended: Option<String>,
}

/// A node's disk and its connections to peers.
pub struct RealIo {
    pub writer: Writer,
    pub reader: Reader,
    pub inbox: Inbox,
    /// Reads entries and snapshots, and decodes a leader's snapshot.
    pub reading: Worker,
    /// Makes snapshots from the log.
    replaying: Worker,
    /// None for a server without a cluster.
    pub peers: Option<Peers>,
    turn: TurnReport,
}

impl RealIo {
    pub fn new(writer: Writer, reader: Reader, inbox: Inbox) -> io::Result<Self> {
        let reading = Worker::start("read")?;
        let replaying = Worker::start("replay")?;
        replaying.run(system::lower_priority_of_thread);
        Ok(RealIo {
            writer,
            reader,
            inbox,
            reading,
            replaying,
            peers: None,
            turn: TurnReport::default(),
        })
    }

    /// Return what has happened since the last call.
    pub fn take_report(&mut self) -> TurnReport {
        std::mem::take(&mut self.turn)
    }

    /// Read a stored snapshot, for `Event::SnapshotRead`.
    pub fn read_snapshot(&self, index: u64, offer: Option<Message>) {
        self.read_on(&self.reading, move |reader| {
            Event::SnapshotRead(index, reader.read_snapshot(index), offer)
        });
    }

    /// Decode a snapshot from the leader, so that this node can answer heartbeats meanwhile.
    /// With `space`, first check that it fits. Without memory for a second table, leave the
    /// decoding to the node, which frees its own table first.
    pub fn decode_snapshot(
        &self,
        message: Message,
        file: File,
        space: Option<Arc<Space>>,
        has_memory: bool,
    ) {
        self.read_on(&self.reading, move |_| {
            if space.is_some_and(|space| space.check_snapshot(file.len()).is_err()) {
                return Event::SnapshotTooLarge(message, file);
            }
            let read = has_memory.then(|| snapshot_file::read(&file).into());
            Event::SnapshotDecoded(message, file, read)
        });
    }

    fn read_on(&self, worker: &Worker, read: impl FnOnce(&Reader) -> Event + Send + 'static) {
        let reader = self.reader.clone();
        let inbox = self.inbox.clone();
        worker.run(move || inbox.put(read(&reader)));
    }
}

impl NodeIo for RealIo {
    fn send(&mut self, message: Outgoing) {
        match message {
            Outgoing::Raft(
                offer @ Message {
                    body: Body::InstallSnapshot(_),
                    ..
                },
            ) => self.turn.offers.push(offer),
            _ => self.peers.as_mut().expect("a cluster").send(message),
        }
    }

    fn flush(&mut self) {
        if let Some(peers) = &mut self.peers {
            peers.flush();
        }
    }

    fn disconnect(&mut self, node_id: u64, reason: &'static str) {
        self.peers
            .as_mut()
            .expect("a cluster")
            .disconnect(node_id, reason);
    }

    fn save(&mut self, save: Save, install: Option<File>) {
        if let Some((snapshot, file)) = save.snapshot.as_ref().zip(install.as_ref()) {
            self.turn.installed = Some((snapshot.index, file.clone()));
        }
        self.writer.put(Job::Write(save, install));
    }

    fn store_snapshot(&mut self, compacted: Compacted) {
        self.turn.compacted = Some(compacted.clone());
        self.writer.put_snapshot(compacted);
    }

    fn make_snapshot(&mut self, index: u64) {
        let inbox = self.inbox.clone();
        self.read_on(&self.replaying, move |reader| {
            let reason = match snapshot_file::make(reader, index) {
                Ok(made) => return Event::SnapshotMade(index, made),
                Err(reason) => reason,
            };
            // The replay builds on the stored file. If that is bad, the node replaces it from
            // memory.
            if let Some(previous) = reader.mark().map(|mark| mark.snapshot.index) {
                inbox.put(Event::SnapshotRead(
                    previous,
                    reader.read_snapshot(previous),
                    None,
                ));
            }
            Event::SnapshotFailed(index, reason)
        });
    }

    fn read_entries(&mut self, first: u64, last: u64) {
        let inbox = self.inbox.clone();
        self.read_on(&self.reading, move |reader| {
            loop {
                match reader.read_entries(first, last, PIECE_BYTES) {
                    Err(error) if lacks_descriptors(&error) => {
                        inbox.put(Event::EntriesDelayed(error))
                    }
                    result => {
                        return Event::EntriesRead(first, result.map_err(|error| explain(&error)));
                    }
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
        });
    }

    fn store_cluster_id(&mut self, cluster_id: Vec<u8>) {
        self.writer.put(Job::NoteCluster(cluster_id));
    }

    fn store_succession(&mut self, succession: Succession) {
        self.writer.put(Job::NoteSuccession(succession));
    }

    fn write_stop_file(&mut self, file: StopFile) {
        self.writer.put(Job::WriteStopFile(file));
    }

    fn end(&mut self, reason: String) {
        self.turn.ended = Some(reason);
    }
}
