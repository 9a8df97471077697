//! Defines the actions that the core asks the driver to perform. Also defines the shared objects
//! through which callers receive their results.

use super::rounds::Attempt;
use super::tickets::TicketKey;
use crate::errors::Error;
use crate::events::Event;
use crate::holders::Inspection;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tracing::Level;

/// Locks a mutex, ignoring poisoning. This is safe because no critical section leaves its data
/// partly updated.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The result of a successful acquire or adopt call.
#[derive(Clone)]
pub(crate) struct Grant {
    pub(crate) ticket: TicketKey,
    pub(crate) token: u64,
    pub(crate) shown_keys: Arc<[Vec<u8>]>,
    pub(crate) lease_ms: u32,
    pub(crate) loss: Arc<LossCell>,
}

/// The value returned by a successful call.
pub(crate) enum Value {
    Nothing,
    Ticket(Grant),
    Inspection(Box<Inspection>),
}

pub(crate) type Outcome = Result<Value, Error>;

/// Delivers the outcome to a waiting caller. Each call gets exactly one outcome, unless it is
/// abandoned.
#[derive(Default)]
pub(crate) struct CallCell(Mutex<CallState>);

pub(crate) type Call = Arc<CallCell>;

#[derive(Default)]
struct CallState {
    outcome: Option<Outcome>,
    waker: Option<Waker>,
}

impl CallCell {
    /// Stores the outcome and returns the caller's waker.
    pub(crate) fn settle(&self, outcome: Outcome) -> Option<Waker> {
        let mut state = lock(&self.0);
        state.outcome = Some(outcome);
        state.waker.take()
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<Outcome> {
        let mut state = lock(&self.0);
        if let Some(outcome) = state.outcome.take() {
            return Poll::Ready(outcome);
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Removes and returns the outcome of an abandoned call. The caller must hold the lock that
    /// protects the core.
    pub(crate) fn take(&self) -> Option<Outcome> {
        let mut state = lock(&self.0);
        state.waker = None;
        state.outcome.take()
    }

    /// Replaces an outcome that the caller hasn't collected. Returns whether there was one.
    pub(crate) fn replace_uncollected(&self, error: &Error) -> bool {
        let mut state = lock(&self.0);
        let is_uncollected = state.outcome.is_some();
        if is_uncollected {
            state.outcome = Some(Err(error.clone()));
        }
        is_uncollected
    }
}

/// Gives one error to all waiting tasks when a ticket is lost, or a canceller is cancelled.
#[derive(Default)]
pub(crate) struct LossCell(Mutex<LossState>);

#[derive(Default)]
struct LossState {
    loss: Option<Error>,
    wakers: BTreeMap<u64, Waker>,
    last_place: u64,
}

impl LossCell {
    /// Records the loss and returns the wakers of the tasks that are waiting for it.
    pub(crate) fn settle(&self, loss: Error) -> impl Iterator<Item = Waker> + use<> {
        let mut state = lock(&self.0);
        state.loss = Some(loss);
        std::mem::take(&mut state.wakers).into_values()
    }

    pub(crate) fn is_settled(&self) -> bool {
        lock(&self.0).loss.is_some()
    }

    /// `place` identifies the caller's waker. It is set by the first poll.
    pub(crate) fn poll(&self, place: &mut Option<u64>, cx: &Context<'_>) -> Poll<Error> {
        let mut state = lock(&self.0);
        if let Some(loss) = &state.loss {
            return Poll::Ready(loss.clone());
        }
        let place = *place.get_or_insert_with(|| {
            state.last_place += 1;
            state.last_place
        });
        let earlier = state.wakers.insert(place, cx.waker().clone());
        drop(state);
        drop(earlier); // Dropping a waker may drop a task that watches this ticket.
        Poll::Pending
    }

    /// Removes and returns the waker of a caller that has stopped waiting.
    pub(crate) fn remove_waker(&self, place: u64) -> Option<Waker> {
        lock(&self.0).wakers.remove(&place)
    }
}

/// An action for the driver. Effects must be performed in the order in which they were queued.
pub(crate) enum Effect {
    /// A call has completed.
    Settled(Call, Outcome),
    /// Open a connection, and report to `receive` and `disconnected` with this serial number. If the
    /// host is a name and the attempt has no address, only call `resolving`. Up to two connections
    /// are open at once: the client's own, and a scout's.
    Connect { serial: u64, attempt: Attempt },
    /// Look up a host name, and call `resolved` or `not_resolved` once, however late.
    LookUp { host: String },
    /// Write a scout's hello. All other bytes come from `append_output`.
    Send { serial: u64, data: Vec<u8> },
    /// Drop the connection or connection attempt with this serial number, discarding any unsent
    /// data.
    Disconnect { serial: u64 },
    /// A ticket was lost.
    Lost(Arc<LossCell>, Error),
    /// Call the program's event hook.
    Notify(Event),
    /// Write a line to the log.
    Log(Level, String),
    /// Warn of a loss that the release of a dropped ticket has found. No caller can be told.
    LossAfterDrop(String),
    /// The client has shut down. Free its timers, tasks and sockets.
    Closed,
}
