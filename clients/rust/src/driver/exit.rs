//! Delivers the releases of dropped tickets when a runtime, a thread or the program ends.

use super::{Driver, Inner};
use crate::core::Core;
use crate::wire::constants_gen::CLIENT_CLOSE_TIMEOUT_MS;
use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const CLOSE_TIMEOUT: Duration = Duration::from_millis(CLIENT_CLOSE_TIMEOUT_MS as u64);
/// How long a write may take once a thread has stopped waiting for answers.
const WRITE_TIMEOUT: Duration = Duration::from_millis(250);

/// Ends the client if its runtime shuts down first.
pub(super) struct RuntimeGuard(pub(super) Arc<Driver>);

impl Drop for RuntimeGuard {
    fn drop(&mut self) {
        // This is how an async program ends, just after it has dropped its tickets.
        self.0.enter(|inner, now_ns| {
            inner.core.close_at_exit(now_ns);
            if !inner.has_own_thread {
                self.0.continue_close_on_thread(inner, now_ns);
            }
        });
        self.0.wait_for_releases(u64::MAX, close_deadline());
    }
}

/// The releases that a thread has queued. Their destructor is the only exit hook in safe Rust.
struct Dropped {
    process: u32,
    /// Each client, with the id of the thread's latest release.
    clients: Vec<(Weak<Driver>, u64)>,
}

thread_local! {
    static DROPPED: RefCell<Dropped> = Dropped::new();
    /// A second hook, for a destructor that runs after `DROPPED`'s. It runs when that one returns.
    static DROPPED_LATE: RefCell<Dropped> = Dropped::new();
    // These have no destructor, so they outlive both hooks.
    static WAITED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static ANSWER_WAIT: Cell<Duration> = const { Cell::new(CLOSE_TIMEOUT) };
    static WRITE_WAIT: Cell<Duration> = const { Cell::new(WRITE_TIMEOUT) };
}

/// Waits for the releases of a thread that is ending. Only an answer proves delivery, because the
/// kernel may drop unsent bytes at an exit. Each kind of wait runs out at most once for a thread.
fn wait_at_thread_end(driver: &Arc<Driver>, id: u64) {
    let began = Instant::now();
    let is_answered = driver.wait_for_releases(id, began + ANSWER_WAIT.get());
    WAITED.set(WAITED.get() + began.elapsed());
    if is_answered {
        return;
    }
    ANSWER_WAIT.set(Duration::ZERO);
    let is_written = || driver.enter(|inner, _| !inner.has_unwritten_output());
    if !poll_until(Instant::now() + WRITE_WAIT.get(), is_written) {
        WRITE_WAIT.set(Duration::ZERO);
    }
}

/// Returns whether the condition became true before the deadline.
fn poll_until(deadline: Instant, is_done: impl Fn() -> bool) -> bool {
    let mut pause = Duration::from_micros(10); // A write takes far less than a millisecond.
    while !is_done() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(pause);
        pause = (2 * pause).min(Duration::from_millis(1));
    }
    true
}

impl Dropped {
    fn new() -> RefCell<Self> {
        RefCell::new(Self {
            process: std::process::id(),
            clients: Vec::new(),
        })
    }

    fn add(&mut self, driver: &Arc<Driver>, id: u64) {
        if let Some((_, latest)) = self
            .clients
            .iter_mut()
            .find(|(known, _)| known.as_ptr() == Arc::as_ptr(driver))
        {
            *latest = id;
        } else {
            self.clients.retain(|(known, _)| known.strong_count() > 0);
            self.clients.push((Arc::downgrade(driver), id));
        }
    }
}

impl Drop for Dropped {
    fn drop(&mut self) {
        if self.process != std::process::id() {
            return; // A forked child lacks the clients' threads.
        }
        for (driver, id) in &self.clients {
            driver
                .upgrade()
                .inspect(|driver| wait_at_thread_end(driver, *id));
        }
    }
}

/// Returns the deadline for a wait for releases that begins now.
pub(crate) fn close_deadline() -> Instant {
    Instant::now() + CLOSE_TIMEOUT
}

impl Driver {
    /// Like `enter`, for dropping a ticket or a call. If no runtime will wait for the release, this
    /// thread does so when it ends.
    pub(crate) fn enter_to_drop(self: &Arc<Self>, call: impl FnOnce(&mut Core, i64)) {
        let pending = self.enter(|inner, now_ns| {
            call(&mut inner.core, now_ns);
            if inner.is_closed {
                self.continue_close_on_thread(inner, now_ns);
            }
            (inner.has_own_thread && inner.core.has_pending_cleanup()).then(|| inner.core.last_id())
        });
        let Some(id) = pending else { return };
        let add = |dropped: &RefCell<Dropped>| dropped.borrow_mut().add(self, id);
        if DROPPED.try_with(add).is_ok() {
            return;
        }
        // The thread is ending already. A hook that an `atexit` handler sets never runs, so the
        // second hook is used only once single waits have become too slow.
        if WAITED.get() < CLOSE_TIMEOUT || DROPPED_LATE.try_with(add).is_err() {
            wait_at_thread_end(self, id);
        }
    }

    /// Gives a client without a runtime a thread, if it has releases to deliver or to wait for.
    pub(super) fn continue_close_on_thread(self: &Arc<Self>, inner: &mut Inner, now_ns: i64) {
        if !inner.core.has_ended() && self.start_thread(inner, now_ns).is_err() {
            inner
                .core
                .abort("the client's runtime has shut down", now_ns);
        }
    }

    /// Blocks until the release and cancel requests up to `id` are answered, or until the deadline.
    /// Returns whether they were answered.
    pub(crate) fn wait_for_releases(self: &Arc<Self>, id: u64, deadline: Instant) -> bool {
        let is_pending = || self.enter(|inner, _| inner.core.has_pending_cleanup_up_to(id));
        if is_pending() {
            self.enter(|inner, now_ns| inner.core.reconnect_for_cleanups(now_ns));
        }
        poll_until(deadline, || !is_pending())
    }
}
