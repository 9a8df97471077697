//! Events that the client reports to the program.

use crate::core::effects::lock;
use crate::errors::LostReason;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// An event passed to the hook set with [`Builder::on_event`](crate::Builder::on_event).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// An acquire request was granted.
    Granted {
        /// The keys, without the client's prefix.
        keys: Vec<Vec<u8>>,
        /// The fencing token.
        token: u64,
        /// The time elapsed since the call started.
        waited: Duration,
    },
    /// An acquire request timed out before the key was granted.
    TimedOut {
        /// The keys, without the client's prefix.
        keys: Vec<Vec<u8>>,
        /// The time elapsed since the call started.
        waited: Duration,
    },
    /// A ticket was released.
    Released {
        /// The keys, without the client's prefix.
        keys: Vec<Vec<u8>>,
        /// The fencing token.
        token: u64,
        /// How long the ticket was held.
        held: Duration,
    },
    /// A ticket's lease was extended.
    Extended {
        /// The keys, without the client's prefix.
        keys: Vec<Vec<u8>>,
        /// The fencing token.
        token: u64,
        /// The time left on the lease.
        remaining: Duration,
    },
    /// A ticket was lost before its holder released it.
    Lost {
        /// The keys, without the client's prefix.
        keys: Vec<Vec<u8>>,
        /// The fencing token.
        token: u64,
        /// Why the ticket was lost.
        reason: LostReason,
    },
    /// The client has connected to a server and authenticated it. The server is ready for requests.
    Connected {
        /// The server's address, as `host:port` or `unix:path`.
        address: String,
    },
    /// The connection ended. The client reconnects automatically unless it has been closed.
    Disconnected {
        /// The server's address, as `host:port` or `unix:path`.
        address: String,
        /// A human-readable reason.
        reason: String,
    },
}

impl Event {
    /// Returns the variant's name, which is the same in all Ticketing clients.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Granted { .. } => "granted",
            Self::TimedOut { .. } => "timed_out",
            Self::Released { .. } => "released",
            Self::Extended { .. } => "extended",
            Self::Lost { .. } => "lost",
            Self::Connected { .. } => "connected",
            Self::Disconnected { .. } => "disconnected",
        }
    }
}

pub(crate) type Hook<T> = Box<dyn Fn(&T) + Send + Sync>;

/// The maximum number of queued events. The limit prevents a stuck hook from exhausting memory.
const WAITING_MAX: usize = 65_536;

/// Events or log lines waiting to be delivered to a hook. The hook runs on the runtime's blocking
/// thread pool, so a slow hook delays only its own later calls.
pub(crate) struct EventQueue<T = Event> {
    hook: Hook<T>,
    waiting: Mutex<Waiting<T>>,
}

struct Waiting<T> {
    events: VecDeque<T>,
    /// Whether a thread is calling the hook.
    running: bool,
    /// How often no thread could be started. The pool may still run such a task later.
    failed_starts: u64,
    /// Whether the warning about dropped events has been logged.
    warned: bool,
    /// The deadline for delivering events, set when the client closes.
    until: Option<Instant>,
}

impl<T: Send + 'static> EventQueue<T> {
    pub(crate) fn new(hook: Hook<T>) -> Arc<Self> {
        let waiting = Waiting {
            events: VecDeque::new(),
            running: false,
            failed_starts: 0,
            warned: false,
            until: None,
        };
        Arc::new(Self {
            hook,
            waiting: Mutex::new(waiting),
        })
    }

    /// Queues an event, or drops it if the queue is full. The first time it drops an event, this
    /// method returns a warning for the caller to log.
    pub(crate) fn push(&self, event: T) -> Option<String> {
        let mut waiting = lock(&self.waiting);
        if waiting.events.len() < WAITING_MAX {
            waiting.events.push_back(event);
            return None;
        }
        let warned = std::mem::replace(&mut waiting.warned, true);
        (!warned).then(|| {
            format!(
                "the event hook is too slow: {WAITING_MAX} events are queued; dropping new ones"
            )
        })
    }

    /// Called when the client closes. Events that have not been delivered by the given deadline are
    /// dropped.
    pub(crate) fn close(&self, until: Instant) {
        lock(&self.waiting).until = Some(until);
    }

    /// Starts delivering events to the hook, unless a thread is already doing so.
    pub(crate) fn start_delivery(self: &Arc<Self>, runtime: &Handle) {
        let mut waiting = lock(&self.waiting);
        if std::mem::replace(&mut waiting.running, true) {
            return;
        }
        let (events, failed_starts) = (self.clone(), waiting.failed_starts);
        drop(waiting);
        let task = move || {
            if lock(&events.waiting).failed_starts == failed_starts {
                while events.call_hook() {}
            }
        };
        // Tokio panics if the system has no thread left. The events then wait for the next one.
        if catch_unwind(AssertUnwindSafe(|| runtime.spawn_blocking(task))).is_err() {
            let mut waiting = lock(&self.waiting);
            (waiting.running, waiting.failed_starts) = (false, failed_starts + 1);
        }
    }

    /// Calls the hook with the next event. Returns `false` if there is none.
    fn call_hook(&self) -> bool {
        let mut waiting = lock(&self.waiting);
        if waiting.until.is_some_and(|until| Instant::now() >= until) {
            waiting.events.clear();
        }
        let Some(event) = waiting.events.pop_front() else {
            (waiting.running, waiting.warned) = (false, false);
            return false;
        };
        drop(waiting);
        // Ignore a panic in the event hook, because the program's panic handler has already
        // reported it.
        let _ = catch_unwind(AssertUnwindSafe(|| (self.hook)(&event)));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_that_hangs_does_not_use_up_the_memory() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let queue = EventQueue::new(Box::new(move |event: &Event| {
            sender.send(event.clone()).expect("a receiver")
        }));
        let event = |number: usize| Event::Connected {
            address: number.to_string(),
        };
        assert!((0..WAITING_MAX).all(|number| queue.push(event(number)).is_none()));
        assert!(
            queue
                .push(event(WAITING_MAX))
                .is_some_and(|warning| warning.contains("65536 events are"))
        );
        assert!(
            queue.push(event(WAITING_MAX)).is_none(),
            "one warning is enough"
        );
        while queue.call_hook() {}
        let seen: Vec<Event> = receiver.try_iter().collect();
        assert!(seen.len() == WAITING_MAX && seen[7] == event(7));
        assert!(queue.push(event(0)).is_none());
        queue.close(Instant::now());
        assert!(
            !queue.call_hook() && receiver.try_recv().is_err(),
            "a closed client leaves no thread behind"
        );
    }
}
