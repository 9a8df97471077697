//! Connects a node to its disk. `ClusterNode` makes all decisions, and `Interpreter` says what to write.
//! Whatever may block runs on another thread, which reports its result to the next turn.

use std::path::Path;
use std::sync::mpsc::{channel, Receiver, Sender};
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use ticketing_node::cluster::effects::{Interpreter, Machine};
use ticketing_node::cluster::node::ClusterNode;
use ticketing_node::cluster::replica::Checksum;
use ticketing_node::cluster::serving::Serving;
use ticketing_node::cluster::snapshot_file::{self, PIECE_BYTES};
use ticketing_node::cluster::values::{Compacted, File, Outgoing};
use ticketing_node::dispatcher::Dispatcher;
use ticketing_node::explain;
use ticketing_node::log::{Level, Log, Value};
use ticketing_node::raft::messages::Entry;
use ticketing_node::raft::saves::Save;
use ticketing_node::raft::succession::Succession;
use ticketing_node::storage::reader::{Reader, SnapshotError};
use ticketing_node::storage::stop_files::StopFile;

use super::core::Core;
use super::disk::writer::{self, Job, Writer};
use super::node_watch::{is_restore_pause, NodeWatch};
use super::open_node::{failure, open_node, OpenedNode};
use super::snapshot_waiters::{SnapshotWaiters, Waiter};
use super::socket::Socket;
use super::system::clock_ns;
use super::{disk, memory, system, threads};
use crate::cli::{Failure, EXIT_DATA_DIR, EXIT_DISK};
use crate::metrics::node::NodeCounts;
use crate::settings::Settings;

/// How long a node waits for pending writes when it stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

enum Event {
    Writer(writer::Event),
    /// These have the index that was asked for.
    EntriesRead(u64, Result<Vec<Entry>, String>),
    SnapshotMade(u64, (Vec<u8>, Checksum)),
    SnapshotFailed(u64, String),
    SnapshotRead(u64, Result<Option<Vec<u8>>, SnapshotError>),
}

/// Hands an event to the event loop, from any thread.
#[derive(Clone)]
struct Inbox(Sender<Event>, Arc<Waker>);

impl Inbox {
    fn put(&self, event: Event) {
        _ = self.0.send(event);
        _ = self.1.wake();
    }
}

/// The `Machine` of a server without a cluster.
struct Disk {
    writer: Writer,
    reader: Reader,
    inbox: Inbox,
    /// When the snapshot in progress was begun.
    snapshot_begun_ns: Option<u64>,
    /// The snapshot that the node has finished in this turn.
    compacted: Option<Compacted>,
    /// Why the node has ended.
    ended: Option<String>,
}

impl Disk {
    fn read_on_thread(&self, name: &str, read: impl FnOnce(&Reader) -> Event + Send + 'static) {
        let (reader, inbox) = (self.reader.clone(), self.inbox.clone());
        threads::start(name, move || inbox.put(read(&reader)));
    }
}

impl Machine for Disk {
    fn send(&mut self, _: Outgoing) {
        unreachable!("a server without a cluster has no peers");
    }

    fn disconnect(&mut self, _: u64, _: &'static str) {
        unreachable!("a server without a cluster has no peers");
    }

    fn save(&mut self, save: Save, install: Option<File>) {
        self.writer.put(Job::Write(save, install));
    }

    fn store_snapshot(&mut self, compacted: Compacted) {
        self.snapshot_begun_ns.get_or_insert_with(clock_ns);
        self.writer.put_snapshot(self.compacted.insert(compacted).clone());
    }

    fn make_snapshot(&mut self, index: u64) {
        self.snapshot_begun_ns = Some(clock_ns());
        let inbox = self.inbox.clone();
        self.read_on_thread("replay", move |reader| {
            system::lower_priority_of_thread();
            let reason = match snapshot_file::make(reader, index) {
                Ok(made) => return Event::SnapshotMade(index, made),
                Err(reason) => reason,
            };
            // The replay builds on the stored file. If that is bad, the node replaces it from memory.
            if let Some(previous) = reader.mark().map(|mark| mark.snapshot.index) {
                inbox.put(Event::SnapshotRead(previous, reader.read_snapshot(previous)));
            }
            Event::SnapshotFailed(index, reason)
        });
    }

    fn read_entries(&mut self, first: u64, last: u64) {
        self.read_on_thread("read", move |reader| {
            Event::EntriesRead(first, reader.read_entries(first, last, PIECE_BYTES).map_err(|error| explain(&error)))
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
        self.ended = Some(reason);
    }
}

pub struct NodeDriver {
    pub node: ClusterNode<Socket>,
    pub counts: NodeCounts,
    /// Whether the directory had no log at the start.
    pub is_new: bool,
    interpreter: Interpreter,
    disk: Disk,
    events: Receiver<Event>,
    watch: NodeWatch,
    snapshot_waiters: SnapshotWaiters,
    /// The last term in which this node has led.
    led_term: u64,
    /// Whether the log from before the start has been applied.
    has_replayed: bool,
}

impl NodeDriver {
    /// Open the data directory. `waker` is woken whenever another thread has a result.
    pub fn open(settings: &Settings, path: &Path, log: Log, waker: Arc<Waker>) -> Result<Self, Failure> {
        // Beyond `ulimit -f`, a write must fail like any other, instead of ending the process without a message.
        #[cfg(unix)]
        signal_hook::flag::register(signal_hook::consts::SIGXFSZ, Arc::default())?;
        let disk::Locked { directory, is_gone } = disk::lock(path, false).map_err(|error| failure(path, error))?;
        let watch = NodeWatch::new(directory.label().into());
        let OpenedNode { store, mut node, is_new } =
            open_node(settings, directory, log).map_err(|error| failure(path, error))?;
        for note in &store.notes {
            node.serving.log.always(Level::Warning, "data_dir", note, watch.path_field());
        }
        if is_new {
            watch.log_new_directory(&mut node);
        }
        let counts = NodeCounts::new(store.reader().wal_bytes()?);
        let (sender, events) = channel();
        let (reader, inbox) = (store.reader().clone(), Inbox(sender, waker));
        let writer = Writer::start(store, is_gone, {
            let inbox = inbox.clone();
            move |event| inbox.put(Event::Writer(event))
        });
        Ok(NodeDriver {
            node,
            counts,
            is_new,
            interpreter: Interpreter::default(),
            disk: Disk { writer, reader, inbox, snapshot_begun_ns: None, compacted: None, ended: None },
            events,
            watch,
            snapshot_waiters: SnapshotWaiters::default(),
            led_term: 0,
            has_replayed: false,
        })
    }

    /// Whether the node leads, and has applied the log from before its start.
    pub fn has_replayed(&self) -> bool {
        self.has_replayed
    }

    pub fn not_ready(&self, now: u64) -> Option<String> {
        self.watch.not_ready(&self.node, now)
    }

    pub fn is_restore_pause(&self) -> bool {
        is_restore_pause(&self.node)
    }

    /// Ask for the file of a snapshot that covers all entries applied so far. A turn must follow.
    pub fn snapshot_now(&mut self) -> Waiter {
        let raft = self.node.raft();
        let waiter = self.snapshot_waiters.add(raft.applied);
        match raft.snapshot.as_ref().filter(|snapshot| snapshot.index >= raft.applied) {
            _ if raft.applied == 0 => self.snapshot_waiters.fail("no entry has been applied yet"),
            Some(snapshot) => match self.interpreter.file_of(snapshot) {
                Some(file) => self.snapshot_waiters.deliver(snapshot.index, &file),
                None => self.read_snapshot(snapshot.index),
            },
            None => self.node.request_snapshot(),
        }
        waiter
    }

    /// Finish all queued writes, unless the disk hangs.
    pub fn close(&mut self) {
        if !self.disk.writer.close(CLOSE_TIMEOUT) {
            let text = format!("{}: a write has hung for {} s", self.watch.path, CLOSE_TIMEOUT.as_secs());
            self.node.serving.log.always(Level::Error, "disk", &text, Vec::new());
        }
    }

    fn read_snapshot(&self, index: u64) {
        self.disk.read_on_thread("read", move |reader| Event::SnapshotRead(index, reader.read_snapshot(index)));
    }

    fn fail(&mut self, code: u8, reason: &str) -> Failure {
        self.node.serving.log.always(Level::Error, if code == EXIT_DISK { "disk" } else { "stop" }, reason, Vec::new());
        Failure::Logged(code)
    }

    fn on_writer_event(&mut self, event: writer::Event, now: u64) -> Result<(), Failure> {
        match event {
            writer::Event::Synced(number, took) => {
                self.counts.fsyncs.add(took.as_nanos() as u64);
                self.watch.synced(&mut self.node, took.as_nanos() as u64, now);
                self.interpreter.synced(number, &mut self.disk);
                self.node.synced(number, now);
            }
            writer::Event::Full(shortage) => {
                let cause = self.watch.full(&mut self.node, shortage.as_deref(), now);
                self.node.disk_full(shortage.is_some(), &cause, now);
            }
            writer::Event::SnapshotStored(snapshot, is_stored) => {
                self.counts
                    .snapshots
                    .add(self.disk.snapshot_begun_ns.take().map_or(0, |begun_ns| now.saturating_sub(begun_ns)));
                // On a full disk, the copy in memory is all there is for a backup.
                if is_stored {
                    self.interpreter.snapshot_stored(&snapshot);
                }
                memory::trim();
            }
            writer::Event::WalBytes(bytes) => self.counts.wal_bytes = bytes,
            writer::Event::LogGone => {
                // If this server exited, its supervisor would start it again without its tickets.
                self.node.log_gone(now);
                self.watch.log_gone(&self.node, now);
            }
            writer::Event::Failed(error) => {
                return Err(self.fail(EXIT_DISK, &format!("{} can't be written: {}", self.watch.path, explain(&error))));
            }
        }
        Ok(())
    }

    fn on_event(&mut self, event: Event, now: u64) -> Result<(), Failure> {
        let mut log_failure = |level, index: u64, text: &str| {
            self.node.serving.log.limited(now, level, "snapshot_failed", text, || vec![("index", Value::plain(index))]);
        };
        match event {
            Event::Writer(event) => return self.on_writer_event(event, now),
            Event::EntriesRead(first, result) => self.node.entries_read(first, result),
            Event::SnapshotMade(index, made) => self.node.snapshot_made(index, Some(made)),
            Event::SnapshotFailed(index, reason) => {
                log_failure(Level::Warning, index, &reason);
                self.disk.snapshot_begun_ns = None;
                self.node.snapshot_made(index, None);
                if !self.node.is_making_snapshot() {
                    self.snapshot_waiters.fail(&format!("no snapshot was made: {reason}"));
                }
            }
            Event::SnapshotRead(index, Ok(Some(file))) => self.snapshot_waiters.deliver(index, &file.into()),
            // The snapshot that has replaced this one was delivered.
            Event::SnapshotRead(_, Ok(None)) => {}
            Event::SnapshotRead(index, Err(SnapshotError::Bad(problem))) => self.node.snapshot_damaged(index, &problem),
            Event::SnapshotRead(index, Err(SnapshotError::Io(error))) => {
                let text = format!("the snapshot in {} can't be read: {}", self.watch.path, explain(&error));
                log_failure(Level::Error, index, &text);
                self.snapshot_waiters.fail(&text);
            }
        }
        Ok(())
    }

    /// Note what the last turn has changed. Return whether another one must follow at once.
    fn after_turn(&mut self, now: u64) -> bool {
        self.watch.check(&mut self.node, now);
        let raft = self.node.raft();
        let (is_leader, term) = (raft.is_leader(), raft.term);
        if is_leader && std::mem::replace(&mut self.led_term, term) != term {
            self.counts.leader_changes += 1;
            self.watch.log_pause(&mut self.node, now);
        }
        if is_leader && !self.has_replayed && self.node.replica().term == term {
            self.has_replayed = true;
            memory::trim();
        }
        let Some(Compacted { snapshot, file, .. }) = self.disk.compacted.take() else { return false };
        let fields = || vec![("index", Value::plain(snapshot.index)), ("bytes", Value::plain(file.len()))];
        self.node.serving.log.limited(now, Level::Info, "snapshot", "", fields);
        self.snapshot_waiters.deliver(snapshot.index, &file);
        if !self.snapshot_waiters.is_empty() {
            // These callers asked after this snapshot was begun.
            self.node.request_snapshot();
        }
        !self.snapshot_waiters.is_empty()
    }
}

impl Core for NodeDriver {
    type Mode = Serving;

    fn view(&self) -> &Dispatcher<Socket, Serving> {
        &self.node.serving
    }

    fn dispatcher(&mut self) -> &mut Dispatcher<Socket, Serving> {
        &mut self.node.serving
    }

    fn feed(&mut self, slot: u32, data: &[u8], now: u64) {
        self.node.feed(slot, data, now);
    }

    fn end_turn(&mut self, now: u64) -> Result<u64, Failure> {
        while let Ok(event) = self.events.try_recv() {
            self.on_event(event, now)?;
        }
        let due_ns = self.interpreter.run_turn(&mut self.node, &mut self.disk, now);
        if let Some(reason) = self.disk.ended.take() {
            return Err(self.fail(EXIT_DATA_DIR, &reason));
        }
        if self.node.serving.limits.buffered_bytes.is_some() {
            self.node.serving.mode.check_held_keys();
        }
        Ok(if self.after_turn(now) { now } else { due_ns })
    }

    fn node(&self) -> Option<&NodeDriver> {
        Some(self)
    }

    fn node_mut(&mut self) -> Option<&mut NodeDriver> {
        Some(self)
    }
}
