//! Starts threads for what may block. Every server has two: one writes the log lines, and one reads
//! the files that have changed.
//!
//! All threads are started with the server and last as long, so a limit on processes can't stop a
//! running one.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mio::Waker;
use ticketing_node::logger::Level;

use super::system::logs_to_journal;
use crate::failure::NoThread;

/// Each stack counts in full against `ulimit -v` and `ulimit -d`.
const STACK_BYTES: usize = 512 << 10;
const QUEUED_LINES_MAX: usize = 4096;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A line for the log, and a sender that is dropped once it is written.
type Line = (String, Option<Sender<()>>);

static LOG: OnceLock<SyncSender<Line>> = OnceLock::new();

/// Only call this while the server starts.
pub fn start(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let builder = std::thread::Builder::new()
        .name(name.into())
        .stack_size(STACK_BYTES);
    builder
        .spawn(run)
        .map_err(|error| io::Error::other(NoThread(error)))
}

/// A thread that runs jobs in order. It ends when its jobs are done and all clones are dropped.
#[derive(Clone)]
pub struct Worker(Sender<Box<dyn FnOnce() + Send>>);

impl Worker {
    pub fn start(name: &str) -> io::Result<Self> {
        let (jobs, queued) = channel::<Box<dyn FnOnce() + Send>>();
        start(name, move || queued.into_iter().for_each(|job| job()))?;
        Ok(Worker(jobs))
    }

    pub fn run(&self, job: impl FnOnce() + Send + 'static) {
        _ = self.0.send(Box::new(job));
    }

    /// Wait until the jobs that were queued before are done.
    pub fn wait(&self) {
        let (done, is_done) = sync_channel::<()>(0);
        self.run(move || drop(done));
        _ = is_done.recv();
    }

    /// Queue a job that has a result. `waker` is woken once the result is there.
    pub fn task<T: Send + 'static>(
        &self,
        waker: &Arc<Waker>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Task<T> {
        let (done, result) = sync_channel(1);
        let waker = waker.clone();
        self.run(move || {
            _ = done.send(work());
            _ = waker.wake();
        });
        Task(result)
    }
}

/// A worker's job. If the task is dropped, so is its result.
pub struct Task<T>(Receiver<T>);

impl<T> Task<T> {
    pub fn result(&self) -> Option<T> {
        self.0.try_recv().ok()
    }
}

/// Start the thread that writes to standard error. Return a function that queues a line or drops
/// it.
pub fn start_log() -> io::Result<impl Fn(String)> {
    let (lines, queued) = sync_channel::<Line>(QUEUED_LINES_MAX);
    let dropped = Arc::new(AtomicU64::new(0));
    let counter = dropped.clone();
    start("log", move || {
        let mut reported = 0;
        for (mut line, _done) in queued {
            if dropped.load(Relaxed) != reported {
                reported = dropped.load(Relaxed);
                line += &with_priority(
                    Level::Warning,
                    format!("log lines dropped so far: {reported}\n"),
                );
            }
            if io::stderr().write_all(line.as_bytes()).is_err() {
                dropped.fetch_add(1, Relaxed);
            }
        }
    })?;
    _ = LOG.set(lines.clone());
    Ok(move |line| {
        if lines.try_send((line, None)).is_err() {
            counter.fetch_add(1, Relaxed);
        }
    })
}

fn with_priority(level: Level, text: String) -> String {
    if logs_to_journal() {
        level.for_journal(&text)
    } else {
        text
    }
}

/// Write the queued lines and then the error `text` to standard error, before the process exits. If
/// nobody reads them, give up after a moment.
pub fn end_log(text: String) {
    let text = with_priority(Level::Error, text);
    let Some(lines) = LOG.get() else {
        _ = io::stderr().write_all(text.as_bytes());
        return;
    };
    let until = Instant::now() + FLUSH_TIMEOUT;
    let (done, is_done) = channel();
    while lines.try_send((text.clone(), Some(done.clone()))).is_err() && Instant::now() < until {
        std::thread::sleep(FLUSH_TIMEOUT / 100);
    }
    drop(done);
    _ = is_done.recv_timeout(until.saturating_duration_since(Instant::now()));
}
