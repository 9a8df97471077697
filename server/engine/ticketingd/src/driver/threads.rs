//! Starts threads for what may block. Every server has two: one writes the log lines, and one reads the
//! files that have changed.

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{channel, sync_channel, Receiver, RecvTimeoutError, Sender};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use mio::Waker;

use super::system::clock_ns;
use super::watch::{Update, Watcher};

const QUEUED_LINES_MAX: usize = 4096;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub fn start(name: &str, run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    std::thread::Builder::new().name(name.into()).spawn(run).expect("the system can't start a thread")
}

/// Work on a thread of its own. If the task is dropped, so is its result.
pub struct Task<T>(Receiver<T>);

impl<T: Send + 'static> Task<T> {
    /// `waker` is woken once the result is there.
    pub fn start(name: &str, waker: &Arc<Waker>, work: impl FnOnce() -> T + Send + 'static) -> Self {
        let ((done, result), waker) = (sync_channel(1), waker.clone());
        start(name, move || {
            _ = done.send(work());
            _ = waker.wake();
        });
        Task(result)
    }

    pub fn result(&self) -> Option<T> {
        self.0.try_recv().ok()
    }
}

/// Start the thread that writes to standard error. Return a function that queues a line or drops it,
/// and one that waits for the queued lines after the first function has been dropped.
pub fn start_log() -> (impl FnMut(String), impl FnOnce()) {
    let (lines, queued) = sync_channel::<String>(QUEUED_LINES_MAX);
    let (finished, has_finished) = channel();
    let dropped = Arc::new(AtomicU64::new(0));
    let counter = dropped.clone();
    std::thread::spawn(move || {
        let mut reported = 0;
        for mut line in queued {
            if dropped.load(Relaxed) != reported {
                reported = dropped.load(Relaxed);
                line += &format!("log lines dropped so far: {reported}\n");
            }
            if std::io::stderr().write_all(line.as_bytes()).is_err() {
                dropped.fetch_add(1, Relaxed);
            }
        }
        _ = finished.send(());
    });
    let write = move |line| {
        if lines.try_send(line).is_err() {
            counter.fetch_add(1, Relaxed);
        }
    };
    (write, move || _ = has_finished.recv_timeout(FLUSH_TIMEOUT))
}

/// Start the thread that watches the files. A message to the returned sender reloads them at once.
/// `wake` is called after each update.
pub fn start_watching(mut watcher: Watcher, wake: impl Fn() + Send + 'static) -> (Sender<()>, Receiver<Update>) {
    let ((ask, asked), (updates, updated)) = (channel(), channel());
    std::thread::spawn(move || loop {
        let is_asked = match asked.recv_timeout(POLL_INTERVAL) {
            Err(RecvTimeoutError::Disconnected) => return,
            result => result.is_ok(),
        };
        for update in watcher.poll(is_asked, clock_ns()) {
            _ = updates.send(update);
            wake();
        }
    });
    (ask, updated)
}
