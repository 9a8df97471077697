//! Writes to the log on a thread of its own. Saves that arrive during a sync share the next one.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{channel, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ticketing_node::cluster::values::{Compacted, File};
use ticketing_node::raft::messages::{size_of_all, Snapshot};
use ticketing_node::raft::saves::Save;
use ticketing_node::raft::succession::Succession;
use ticketing_node::storage::directory::Directory;
use ticketing_node::storage::records::Mark;
use ticketing_node::storage::replaced::write_replaced;
use ticketing_node::storage::stop_files::{write_stop_file, StopFile};
use ticketing_node::storage::store::{is_full, stage_snapshot, Store};

use super::space::Space;
use crate::driver::os::threads::{self, Worker};
use crate::failure::lacks_descriptors;

/// A group takes no more saves once it has this size.
const GROUP_BYTES: usize = 4 << 20;
/// How often an idle writer checks that its log exists, and that a full disk has space again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// What the writer's threads tell the event loop.
pub enum Event {
    /// The number of the last save that is on disk, and how long the write took.
    Synced(u64, Duration),
    /// Why the log can't grow, or None if it can again.
    Full(Option<Arc<io::Error>>),
    /// A snapshot, and the size of its file. After a shortage, it isn't stored and no entries are deleted.
    SnapshotWritten(Snapshot, io::Result<usize>),
    /// The size of the log, and `Space::left`.
    Measured(u64, usize),
    /// The log was deleted or moved. Nothing more is written.
    LogGone,
    /// A write has failed, so the process must exit.
    Failed(io::Error),
}

pub enum Job {
    /// A save, and the file of its snapshot.
    Write(Save, Option<File>),
    NoteCluster(Vec<u8>),
    /// On a full disk, this is written with the next snapshot.
    NoteSuccession(Succession),
    WriteStopFile(StopFile),
    /// Make a staged snapshot the current one, and delete the log up to this entry.
    Mark(Mark, u64),
    /// Look at whether the disk is full.
    Look,
    /// Stop after the earlier jobs, and drop this.
    Close(Sender<()>),
}

/// What all threads of a writer use.
struct Shared {
    directory: Arc<dyn Directory>,
    is_gone: Arc<dyn Fn() -> bool + Send + Sync>,
    tell: Box<dyn Fn(Event) + Send + Sync>,
    /// Snapshots with the same index have the same file name, so only one is written at a time.
    staging: Mutex<()>,
    was_full: AtomicBool,
}

impl Shared {
    fn check_log(&self) -> io::Result<()> {
        if (self.is_gone)() {
            return Err(ErrorKind::NotFound.into());
        }
        Ok(())
    }

    fn fail(&self, error: io::Error) {
        // While a directory is being deleted, any of its files may be the first to go missing.
        let is_gone = error.kind() == ErrorKind::NotFound || (self.is_gone)();
        (self.tell)(if is_gone {
            Event::LogGone
        } else {
            Event::Failed(error)
        });
    }

    fn tell_full(&self, shortage: Option<Arc<io::Error>>) {
        if self.was_full.swap(shortage.is_some(), Relaxed) != shortage.is_some() {
            (self.tell)(Event::Full(shortage));
        }
    }

    /// See `Store::outwait`.
    fn outwait(&self, error: io::Error) -> Option<io::Error> {
        if !is_temporary(&error) {
            return Some(error);
        }
        self.tell_full(Some(error.into()));
        std::thread::sleep(RETRY_INTERVAL);
        self.check_log().err()
    }

    fn while_staging<T>(&self, write: impl FnOnce() -> T) -> T {
        let _alone = self.staging.lock().expect("no panic in another thread");
        write()
    }
}

pub struct Writer {
    jobs: Sender<Job>,
    shared: Arc<Shared>,
    /// Writes the files of this node's snapshots.
    stager: Worker,
}

impl Writer {
    /// Start the threads. The writer calls `is_gone` before each write, and now and then if it is idle.
    pub fn start(
        mut store: Store,
        is_gone: Arc<dyn Fn() -> bool + Send + Sync>,
        space: Arc<Space>,
        tell: impl Fn(Event) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (jobs, queued) = channel();
        let shared = Arc::new(Shared {
            directory: store.directory().clone(),
            is_gone,
            tell: Box::new(tell),
            staging: Mutex::default(),
            was_full: false.into(),
        });
        let (waiting, room) = (shared.clone(), space.clone());
        store.outwait = Box::new(move |error| waiting.outwait(error));
        store.room = Arc::new(move || room.for_segment());
        let (wake, segments, stager) = (
            jobs.clone(),
            Worker::start("segment")?,
            Worker::start("snapshot")?,
        );
        store.in_background = Box::new(move |task| {
            let (wake, segments) = (wake.clone(), segments.clone());
            segments.run(move || {
                task();
                _ = wake.send(Job::Look);
            });
            Box::new(move || segments.wait())
        });
        let mut thread = Thread {
            store,
            shared: shared.clone(),
            queued,
            space,
            measurer: stager.clone(),
            unwritten: None,
            measured: None,
        };
        threads::start("wal", move || {
            thread
                .run()
                .unwrap_or_else(|error| thread.shared.fail(error))
        })?;
        Ok(Writer {
            jobs,
            shared,
            stager,
        })
    }

    /// Queue a job. If the writer has failed, the job is dropped.
    pub fn put(&self, job: Job) {
        _ = self.jobs.send(job);
    }

    /// Store a snapshot of this node. Another thread writes the file, so that the log doesn't wait.
    pub fn put_snapshot(
        &self,
        Compacted {
            snapshot,
            file,
            base_index,
        }: Compacted,
    ) {
        let (jobs, shared) = (self.jobs.clone(), self.shared.clone());
        self.stager.run(move || {
            let stage = || stage_snapshot(&*shared.directory, snapshot.clone(), &file);
            match shared
                .check_log()
                .and_then(|()| shared.while_staging(stage))
            {
                Ok(mark) => _ = jobs.send(Job::Mark(mark, base_index)),
                Err(error) if is_temporary(&error) => {
                    (shared.tell)(Event::SnapshotWritten(snapshot, Err(error)))
                }
                Err(error) => shared.fail(error),
            }
        });
    }

    /// Finish all queued writes. Return false if that takes longer than `timeout`.
    pub fn close(&mut self, timeout: Duration) -> bool {
        let (until, (done, is_done)) = (Instant::now() + timeout, channel());
        let has_ended = |receiver: Receiver<()>| {
            receiver.recv_timeout(until.saturating_duration_since(Instant::now()))
                == Err(RecvTimeoutError::Disconnected)
        };
        // A snapshot that is being written must still get its mark.
        let (staged, is_staged) = channel();
        self.stager.run(move || drop(staged));
        let are_staged = has_ended(is_staged);
        self.put(Job::Close(done));
        are_staged && has_ended(is_done)
    }
}

pub fn is_temporary(error: &io::Error) -> bool {
    is_full(error) || lacks_descriptors(error)
}

struct Thread {
    store: Store,
    shared: Arc<Shared>,
    queued: Receiver<Job>,
    space: Arc<Space>,
    measurer: Worker,
    unwritten: Option<Succession>,
    /// When the size of the log was last reported.
    measured: Option<Instant>,
}

impl Thread {
    fn run(&mut self) -> io::Result<()> {
        self.store.prepare();
        let mut next = None;
        loop {
            self.report();
            match next.take().map_or_else(|| self.wait(), Ok)? {
                Job::Write(save, install) => next = self.write(save, install)?,
                Job::NoteCluster(cluster_id) => self.store.note_cluster(cluster_id)?,
                Job::NoteSuccession(succession) => {
                    self.unwritten = Some(succession);
                    match self.write_succession() {
                        Err(error) if is_temporary(&error) => {}
                        written => self.unwritten = written.map(|()| None)?,
                    }
                }
                Job::WriteStopFile(file) => self
                    .store
                    .patiently(|| write_stop_file(&*self.shared.directory, file))?,
                Job::Mark(mark, base_index) => {
                    let (snapshot, size) = (mark.snapshot.clone(), mark.file_bytes as usize);
                    self.store.patiently(|| self.write_succession())?;
                    self.unwritten = None;
                    self.store.mark_snapshot(mark)?;
                    self.store.drop_below(base_index)?;
                    (self.shared.tell)(Event::SnapshotWritten(snapshot, Ok(size)));
                }
                Job::Look => {}
                Job::Close(_done) => return Ok(()),
            }
        }
    }

    fn wait(&mut self) -> io::Result<Job> {
        self.queued.recv_timeout(RETRY_INTERVAL).or_else(|_| {
            self.shared.check_log()?;
            if self.store.shortage().is_some() {
                self.store.prepare();
            }
            Ok(Job::Look)
        })
    }

    fn report(&mut self) {
        self.shared.tell_full(self.store.shortage());
        if self
            .measured
            .is_none_or(|measured| measured.elapsed() >= MEASURE_INTERVAL)
        {
            self.measured = Some(Instant::now());
            let (reader, space, shared) = (
                self.store.reader().clone(),
                self.space.clone(),
                self.shared.clone(),
            );
            self.measurer.run(move || {
                if let Ok(bytes) = reader.wal_bytes() {
                    (shared.tell)(Event::Measured(bytes, space.left()));
                }
            });
        }
    }

    /// Write all queued saves as one group. Return the job that ended the group, if any.
    fn write(&mut self, first: Save, install: Option<File>) -> io::Result<Option<Job>> {
        let (mut size, mut number) = (size_of_all(&first.entries), first.number);
        let (mut saves, mut next) = (vec![first], None);
        while size < GROUP_BYTES && next.is_none() {
            match self.queued.try_recv() {
                Ok(Job::Write(save, None)) => {
                    (size, number) = (size + size_of_all(&save.entries), save.number);
                    saves.push(save);
                }
                Ok(other) => next = Some(other),
                Err(_) => break,
            }
        }
        let begun = Instant::now();
        self.shared.check_log()?;
        match install {
            None => self.store.write(&saves, None)?,
            Some(file) => self
                .shared
                .while_staging(|| self.store.write(&saves, Some(&file)))?,
        }
        (self.shared.tell)(Event::Synced(number, begun.elapsed()));
        Ok(next)
    }

    fn write_succession(&self) -> io::Result<()> {
        self.unwritten
            .iter()
            .try_for_each(|succession| write_replaced(&*self.shared.directory, succession))
    }
}
