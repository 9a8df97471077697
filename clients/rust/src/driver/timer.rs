//! The timer task. It also notices when the client could not run, because the program blocked the
//! runtime or the process was stopped.

use super::{Driver, Inner, TaskGuard};
use crate::clock::now_ns;
use crate::core::Core;
use crate::core::deadlines::NEVER;
use crate::core::requests::NS_PER_MS;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, mpsc};
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep};

/// A timer that is later than this shows that the client could not run.
const STALL_NS: i64 = 50 * NS_PER_MS;

/// If the timer is this late and a yield then takes as long again, the program works in blocking
/// steps. A single stop of the process doesn't look like that.
const BLOCKING_STEP_NS: i64 = 500 * NS_PER_MS;

pub(super) struct Timer {
    /// Identifies the timer task. An older task ends.
    serial: u64,
    /// The task must be woken for a deadline before this time.
    pub(super) armed_ns: i64,
    /// When the task should run next.
    expected_ns: i64,
    /// The end of the latest stall that the core was told about.
    counted_ns: i64,
    /// The length of all stalls together.
    pub(super) stalled_ns: i64,
    waker: Option<Waker>,
}

impl Timer {
    pub(super) fn new() -> Self {
        Self {
            serial: 0,
            armed_ns: NEVER,
            expected_ns: NEVER,
            counted_ns: 0,
            stalled_ns: 0,
            waker: None,
        }
    }

    /// Returns the serial number for a task that is about to start.
    pub(super) fn begin(&mut self, now_ns: i64) -> u64 {
        self.serial += 1;
        self.expected_ns = now_ns;
        self.serial
    }

    /// Tells the core about a stall. It must hear of it before it starts a new timeout, which the
    /// stall must not prolong.
    pub(super) fn count_stall(&mut self, core: &mut Core, now_ns: i64) {
        if now_ns - STALL_NS > self.expected_ns {
            let lost_ns = now_ns - self.expected_ns.max(self.counted_ns);
            core.stalled(lost_ns);
            self.stalled_ns += lost_ns;
            self.counted_ns = now_ns;
        }
    }

    /// Returns the time on a clock that stands still during stalls.
    pub(super) fn running_ns(&self, now_ns: i64) -> i64 {
        now_ns - self.stalled_ns
    }
}

impl Inner {
    /// Returns the timer task's waker if the task would otherwise sleep for too long.
    pub(super) fn timer_to_wake(&mut self) -> Option<Waker> {
        let next_ns = self.core.deadlines.next_ns();
        if !self.is_closed && next_ns >= self.timer.armed_ns {
            return None;
        }
        self.timer.armed_ns = next_ns;
        let waker = self.timer.waker.take()?;
        self.timer.expected_ns = self.timer.expected_ns.min(now_ns());
        Some(waker)
    }

    /// Returns how long the timer task may sleep, or `None` if it must end.
    fn arm(&mut self, serial: u64, waker: &Waker, now_ns: i64) -> Option<i64> {
        if serial != self.timer.serial || self.core.has_ended() {
            return None;
        }
        let wake_ns = match self.core.deadlines.next_ns() {
            NEVER => NEVER,
            next_ns => next_ns.clamp(now_ns, now_ns + self.core.longest_sleep_ns()),
        };
        (self.timer.armed_ns, self.timer.expected_ns) = (wake_ns, wake_ns);
        self.timer.waker = Some(waker.clone());
        Some(if wake_ns == NEVER {
            NEVER
        } else {
            wake_ns - now_ns
        })
    }
}

impl Driver {
    pub(super) async fn run_timer(self: Arc<Self>, serial: u64) {
        let mut timer = std::pin::pin!(sleep(Duration::ZERO));
        loop {
            let (is_due, was_blocked) = self.enter_from_task(|inner, now_ns| {
                inner.core.on_leases(now_ns); // A loss must not wait for the yields below.
                inner.give_up_look_ups(now_ns);
                let was_blocked =
                    !inner.has_own_thread && now_ns - BLOCKING_STEP_NS > inner.timer.expected_ns;
                (inner.core.deadlines.next_ns() <= now_ns, was_blocked)
            });
            if is_due || was_blocked {
                // The runtime polls the sockets during the first yield, and the I/O task reads them
                // during the second.
                for _ in 0..2 {
                    let began_ns = now_ns();
                    tokio::task::yield_now().await;
                    if was_blocked
                        && now_ns() - began_ns > BLOCKING_STEP_NS
                        && self.leave_blocked_runtime()
                    {
                        return;
                    }
                }
            }
            let mut has_slept = false;
            let goes_on = poll_fn(|cx| {
                if std::mem::replace(&mut has_slept, true) {
                    return Poll::Ready(true);
                }
                let wait_ns = self.enter_from_task(|inner, now_ns| {
                    if is_due {
                        inner.core.on_time(now_ns);
                    }
                    inner.arm(serial, cx.waker(), now_ns)
                });
                match wait_ns {
                    None => Poll::Ready(false),
                    Some(NEVER) => Poll::Pending,
                    Some(wait_ns) => {
                        timer
                            .as_mut()
                            .reset(Instant::now() + Duration::from_nanos(wait_ns.unsigned_abs()));
                        timer.as_mut().poll(cx).map(|()| true)
                    }
                }
            });
            if !goes_on.await {
                return;
            }
        }
    }

    /// Leaves a runtime that the program keeps blocking, and returns whether that worked. Tokio
    /// needs several steps to wake a task, so pings would come too late and no handshake would end.
    fn leave_blocked_runtime(self: &Arc<Self>) -> bool {
        self.enter_from_task(|inner, now_ns| {
            let has_moved = !inner.core.has_ended() && self.start_thread(inner, now_ns).is_ok();
            if has_moved {
                inner.core.replace_connection(
                    "the program blocks its runtime, so the client moves to a thread",
                    now_ns,
                );
            }
            has_moved
        })
    }

    /// Moves the timer and all later connections to a new thread, which ends with the client.
    pub(super) fn start_thread(self: &Arc<Self>, inner: &mut Inner, now_ns: i64) -> io::Result<()> {
        // The runtime is built second, because dropping it here after a failure would panic.
        let (give, take) = mpsc::channel::<(Runtime, u64)>();
        let guard = TaskGuard::new(self);
        std::thread::Builder::new()
            .name("ticketing".into())
            .spawn(move || {
                let Ok((runtime, serial)) = take.recv() else {
                    return;
                };
                runtime.block_on(guard.0.supervise(guard.0.clone().run_timer(serial)));
                runtime.shutdown_background(); // The event hook may still be busy.
                drop(guard);
            })?;
        let runtime = Builder::new_current_thread().enable_all().build()?;
        inner.runtime = Some(runtime.handle().clone());
        (inner.has_own_thread, inner.is_closed) = (true, false);
        let _ = give.send((runtime, inner.timer.begin(now_ns))); // The thread is waiting for it.
        Ok(())
    }
}
