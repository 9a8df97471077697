//! The driver runs the core, and is the only part of the client that uses sockets. Callers access
//! the core under a lock and never wait for the network while holding it. One task performs the
//! I/O, and another runs the timer.

mod exit;
mod lookup;
mod timer;

pub(crate) use exit::close_deadline;

use crate::clock::now_ns;
use crate::core::Core;
use crate::core::deadlines::NEVER;
use crate::core::effects::{Effect, lock};
use crate::core::rounds::Attempt;
use crate::errors::{Error, Kind};
use crate::events::EventQueue;
use crate::pump::Pump;
use crate::testing::FakeServer;
use crate::transport::{Transport, connection_error, describe_io_error};
use crate::warnings::{has_subscriber, write_to_stderr};
use exit::RuntimeGuard;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;
use timer::Timer;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Level};

/// How long the event hook keeps receiving events after the client is closed.
const EVENTS_AFTER_CLOSE: Duration = Duration::from_secs(1);

/// Writes one line to the client's log.
pub(crate) fn log(level: Level, text: &str) {
    match level {
        Level::WARN => tracing::warn!(target: "ticketing", "{text}"),
        Level::INFO => tracing::info!(target: "ticketing", "{text}"),
        _ => tracing::debug!(target: "ticketing", "{text}"),
    }
}

/// A log line, with the subscriber that was current where it arose.
type Line = (Dispatch, Level, String);

fn log_line((subscriber, level, text): &Line) {
    with_subscriber(subscriber, || log(*level, text));
}

fn with_subscriber(subscriber: &Dispatch, call: impl FnOnce()) {
    if subscriber.is::<NoSubscriber>() {
        call(); // Setting any subscriber would stop tracing from forwarding to `log`.
    } else {
        tracing::dispatcher::with_default(subscriber, call);
    }
}

pub(crate) struct Driver {
    transport: Transport,
    events: Option<Arc<EventQueue>>,
    /// The log lines of the client's own tasks, which must not wait for the program's logger.
    lines: Arc<EventQueue<Line>>,
    inner: Mutex<Inner>,
    tasks: Tasks,
}

/// The state protected by the driver's lock.
pub(crate) struct Inner {
    pub(crate) core: Core,
    /// The fake server that a fake client uses instead of a connection.
    pub(crate) fake_server: Option<FakeServer>,
    /// The runtime that runs the client's tasks, or `None` for fake tickets, which never connect.
    runtime: Option<Handle>,
    /// The client's own connection, and a scout's.
    connections: Vec<Connection>,
    /// The names whose look-up the core still waits for, each with the running time at its start.
    look_ups: BTreeMap<String, i64>,
    /// Whether `runtime` is the client's own, and not the program's.
    pub(crate) has_own_thread: bool,
    timer: Timer,
    is_closed: bool,
}

struct Connection {
    serial: u64,
    /// Wakes the I/O task. `None` unless the task is waiting for data to write.
    waker: Option<Waker>,
    /// A scout's hello, until the I/O task takes it.
    hello: Vec<u8>,
    /// Whether the I/O task has taken frames from the core, and has not yet come back for more.
    is_writing: bool,
    abort: AbortHandle,
}

/// Work that is deferred until the lock is released, because it may call back into the client.
#[derive(Default)]
struct DeferredWork {
    wakers: Vec<Waker>,
    log: Vec<(Level, String)>,
    /// The runtime on which to run hooks, if there are events or log lines for them.
    runtime: Option<Handle>,
    has_events: bool,
}

/// The number of running tasks, and the wakers to notify when the count reaches 0.
#[derive(Default)]
struct Tasks(Mutex<(usize, Vec<Waker>)>);

/// A guard that decrements the count of running tasks when a task's future is dropped.
struct TaskGuard(Arc<Driver>);

impl TaskGuard {
    fn new(driver: &Arc<Driver>) -> Self {
        lock(&driver.tasks.0).0 += 1;
        Self(driver.clone())
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        let wakers = {
            let mut tasks = lock(&self.0.tasks.0);
            tasks.0 -= 1;
            if tasks.0 == 0 {
                std::mem::take(&mut tasks.1)
            } else {
                Vec::new()
            }
        };
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Driver {
    pub(crate) fn start(
        runtime: Handle,
        core: Core,
        transport: Transport,
        events: Option<Arc<EventQueue>>,
    ) -> Arc<Self> {
        let driver = Self::new(Some(runtime.clone()), core, transport, events);
        let serial = lock(&driver.inner).timer.begin(now_ns());
        let (ending, running) = (RuntimeGuard(driver.clone()), TaskGuard::new(&driver));
        runtime.spawn(async move {
            let ending = ending;
            ending.0.supervise(ending.0.clone().run_timer(serial)).await;
            drop(running);
            ending.0.tasks_ended().await; // The timer may have moved to a thread.
        });
        driver
    }

    /// Creates a driver. For fake tickets there is no runtime, so the driver never connects, and
    /// starts a timer only if `close` has to wait.
    pub(crate) fn new(
        runtime: Option<Handle>,
        core: Core,
        transport: Transport,
        events: Option<Arc<EventQueue>>,
    ) -> Arc<Self> {
        let inner = Inner {
            core,
            fake_server: None,
            runtime,
            connections: Vec::new(),
            look_ups: BTreeMap::new(),
            has_own_thread: false,
            timer: Timer::new(),
            is_closed: false,
        };
        let lines = EventQueue::new(Box::new(log_line));
        Arc::new(Self {
            transport,
            events,
            lines,
            inner: Mutex::new(inner),
            tasks: Tasks::default(),
        })
    }

    /// Calls the core, then performs any actions that it requests. Every call that can produce such
    /// actions goes through this method.
    pub(crate) fn enter<T>(self: &Arc<Self>, call: impl FnOnce(&mut Inner, i64) -> T) -> T {
        self.enter_then(call, |_, level, text| log(level, &text))
    }

    /// Like `enter`, for the client's own tasks.
    pub(crate) fn enter_from_task<T>(
        self: &Arc<Self>,
        call: impl FnOnce(&mut Inner, i64) -> T,
    ) -> T {
        self.enter_then(call, |runtime, level, text| match runtime {
            // A debug line that no subscriber wants isn't worth a thread.
            Some(runtime)
                if level != Level::DEBUG
                    || tracing::enabled!(target: "ticketing", Level::DEBUG) =>
            {
                self.lines.push((
                    tracing::dispatcher::get_default(Dispatch::clone),
                    level,
                    text,
                ));
                self.lines.start_delivery(runtime);
            }
            _ => log(level, &text),
        })
    }

    fn enter_then<T>(
        self: &Arc<Self>,
        call: impl FnOnce(&mut Inner, i64) -> T,
        write: impl Fn(Option<&Handle>, Level, String),
    ) -> T {
        let mut inner = lock(&self.inner);
        let entered_ns = now_ns();
        let Inner { timer, core, .. } = &mut *inner;
        timer.count_stall(core, entered_ns);
        let result = call(&mut inner, entered_ns);
        if let Inner {
            core,
            fake_server: Some(server),
            ..
        } = &mut *inner
        {
            server.answer_all(core, now_ns());
        }
        if inner.core.is_closed() && inner.runtime.is_none() {
            self.continue_close_on_thread(&mut inner, entered_ns); // A fake has no timer until now.
        }
        inner.core.reap();
        let mut after = self.run_effects(&mut inner);
        if inner.core.has_output() {
            let serial = inner.core.serial();
            after.wakers.extend(
                inner
                    .connection_of(serial)
                    .and_then(|connection| connection.waker.take()),
            );
        }
        after.wakers.extend(inner.timer_to_wake());
        if after.has_events || !after.log.is_empty() {
            after.runtime.clone_from(&inner.runtime);
        }
        drop(inner);
        after.wakers.into_iter().for_each(Waker::wake);
        after
            .log
            .into_iter()
            .for_each(|(level, text)| write(after.runtime.as_ref(), level, text));
        if after.has_events
            && let (Some(events), Some(runtime)) = (&self.events, &after.runtime)
        {
            events.start_delivery(runtime);
        }
        result
    }

    fn run_effects(self: &Arc<Self>, inner: &mut Inner) -> DeferredWork {
        let mut after = DeferredWork::default();
        while !inner.core.effects.is_empty() {
            self.run_queued_effects(inner, &mut after);
        }
        after
    }

    /// Performs the effects that are queued now. Those about host names may queue more.
    fn run_queued_effects(self: &Arc<Self>, inner: &mut Inner, after: &mut DeferredWork) {
        let mut effects = std::mem::take(&mut inner.core.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Settled(call, outcome) => after.wakers.extend(call.settle(outcome)),
                Effect::Lost(cell, loss) => after.wakers.extend(cell.settle(loss)),
                Effect::Notify(event) => {
                    after.has_events = true;
                    if let Some(events) = &self.events
                        && let Some(warning) = events.push(event)
                    {
                        after.log.push((Level::WARN, warning));
                    }
                }
                Effect::Log(level, text) => after.log.push((level, text)),
                Effect::LossAfterDrop(text) => {
                    // A program that waits for this release may exit as soon as the lock is free.
                    if !has_subscriber() {
                        write_to_stderr(&text);
                    }
                    after.log.push((Level::WARN, text));
                }
                Effect::Connect { serial, attempt } => {
                    inner.timer.armed_ns = NEVER; // The timer sleeps less during an attempt.
                    if attempt.name_to_resolve().is_some() {
                        inner.core.resolving(serial, now_ns());
                    } else if let Some(runtime) = &inner.runtime {
                        let connection = self.connect(runtime, serial, attempt);
                        inner.connections.push(connection);
                    }
                }
                Effect::LookUp { host } => self.look_up(inner, &host),
                Effect::Send { serial, data } => {
                    if let Some(connection) = inner.connection_of(serial) {
                        connection.hello = data;
                        after.wakers.extend(connection.waker.take());
                    }
                }
                Effect::Disconnect { serial } => inner
                    .remove(serial)
                    .iter()
                    .for_each(|connection| connection.abort.abort()),
                Effect::Closed => {
                    inner.is_closed = true;
                    if let Some(events) = &self.events {
                        events.close(std::time::Instant::now() + EVENTS_AFTER_CLOSE);
                    }
                }
            }
        }
        effects.append(&mut inner.core.effects);
        inner.core.effects = effects; // Reuses the allocation.
    }

    /// Runs one of the client's tasks. If it panics, every call fails and every ticket is lost.
    async fn supervise(self: &Arc<Self>, task: impl Future<Output = ()>) {
        let mut task = std::pin::pin!(task);
        poll_fn(|cx| {
            catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx))).unwrap_or_else(|_| {
                self.abort_after_panic();
                Poll::Ready(())
            })
        })
        .await;
    }

    fn abort_after_panic(self: &Arc<Self>) {
        let why = "a task of the client has panicked";
        self.enter_from_task(|inner, now_ns| inner.core.abort(why, now_ns));
    }

    /// Waits until all of this client's tasks have finished.
    pub(crate) async fn tasks_ended(&self) {
        poll_fn(|cx| {
            let mut tasks = lock(&self.tasks.0);
            if tasks.0 == 0 {
                return Poll::Ready(());
            }
            tasks.1.push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    // Connection management.

    fn connect(self: &Arc<Self>, runtime: &Handle, serial: u64, attempt: Attempt) -> Connection {
        let guard = TaskGuard::new(self);
        let driver = self.clone();
        let task = runtime.spawn(async move {
            let _guard = guard;
            driver.supervise(driver.clone().run(serial, &attempt)).await;
        });
        Connection {
            serial,
            waker: None,
            hello: Vec::new(),
            is_writing: false,
            abort: task.abort_handle(),
        }
    }

    async fn run(self: Arc<Self>, serial: u64, attempt: &Attempt) {
        let warn = |text| self.enter_from_task(|inner, _| inner.core.log(Level::WARN, text));
        let stream = match self.transport.open(attempt, warn).await {
            Ok(stream) => stream,
            Err(error) => {
                self.report_disconnect(serial, error);
                return;
            }
        };
        let secret = self.transport.fresh_secret(warn);
        let wanted = self.enter_from_task(|inner, _| {
            if let Some(secret) = secret {
                inner.core.set_secret(secret);
            }
            inner.connection_of(serial).is_some()
        });
        if !wanted {
            return; // It connected just as the attempt was abandoned.
        }
        let mut pump = Pump::new(self.clone(), serial, stream);
        if let Some(error) = poll_fn(|cx| pump.poll(cx)).await {
            let error = if !pump.has_received && self.transport.speaks_tls() {
                let text = format!(
                    "{} (if it asks for a certificate, give one in option tls)",
                    describe_io_error(&error)
                );
                Error::new(Kind::Connection, text).because(error)
            } else {
                connection_error(error)
            };
            self.report_disconnect(serial, error);
        }
    }

    /// Appends the queued frames to `output`, and arranges for `waker` to be woken when there are
    /// more. Returns whether the connection is still needed.
    ///
    /// If a release may be among the frames, they stay queued unless `may_release` agrees. It gets
    /// the current time.
    pub(crate) fn take_output(
        &self,
        serial: u64,
        output: &mut Vec<u8>,
        waker: &Waker,
        may_release: impl FnOnce(i64) -> bool,
    ) -> bool {
        let mut inner = lock(&self.inner);
        let Some(connection) = inner.connection_of(serial) else {
            return false;
        };
        connection.waker = Some(waker.clone());
        connection.is_writing = false;
        output.append(&mut connection.hello);
        if serial == inner.core.serial() && inner.core.has_output() {
            let now_ns = now_ns();
            if inner.core.has_pending_cleanup() && !may_release(now_ns) {
                return true;
            }
            inner.core.append_output(output, now_ns);
            if let Some(connection) = inner.connection_of(serial) {
                connection.is_writing = !output.is_empty();
            }
            let timer = inner.timer_to_wake();
            drop(inner);
            timer.into_iter().for_each(Waker::wake);
        }
        true
    }

    /// Tells the core that a connection has closed or a connection attempt has failed.
    fn report_disconnect(self: &Arc<Self>, serial: u64, error: Error) {
        self.enter_from_task(|inner, now_ns| {
            inner.remove(serial);
            inner.core.disconnected(serial, error, now_ns);
        });
    }
}

impl Inner {
    fn has_unwritten_output(&self) -> bool {
        self.core.has_output()
            || self
                .connections
                .iter()
                .any(|connection| connection.is_writing)
    }

    fn connection_of(&mut self, serial: u64) -> Option<&mut Connection> {
        self.connections
            .iter_mut()
            .find(|connection| connection.serial == serial)
    }

    fn remove(&mut self, serial: u64) -> Option<Connection> {
        let at = self
            .connections
            .iter()
            .position(|connection| connection.serial == serial)?;
        Some(self.connections.remove(at))
    }
}
