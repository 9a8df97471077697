//! Lets another thread cancel blocking acquires.

use crate::core::effects::LossCell;
use crate::errors::{Error, Kind, Result};
use crate::ticket::Lost;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};

/// Cancels blocking acquires from another thread. Pass it to
/// [`Acquire::canceller`](crate::blocking::Acquire::canceller).
///
/// Clones share their state, and any number of calls and clients can use one canceller.
///
/// ```
/// use ticketing::{Kind, blocking::Canceller};
/// # let client = ticketing::FakeClient::new().blocking();
/// let stop = Canceller::new();
/// std::thread::scope(|scope| {
///     scope.spawn(|| loop {
///         match client.acquire("report").canceller(&stop).wait() {
///             Ok(ticket) => println!("token {}", ticket.token()),
///             Err(error) if error.kind() == Kind::Cancelled => break,
///             Err(error) => panic!("{error}"),
///         }
///     });
///     stop.cancel();
/// });
/// client.close();
/// ```
#[derive(Clone, Default)]
pub struct Canceller {
    cancelled: Arc<LossCell>,
}

impl Canceller {
    /// Creates a canceller that isn't cancelled yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Cancels all present and future acquires that use this canceller. Tickets that have been
    /// returned are unaffected.
    ///
    /// This takes a lock, so call it from a thread that waits for signals, not from a raw handler.
    pub fn cancel(&self) {
        let error = Error::new(Kind::Cancelled, "the acquire was cancelled");
        self.cancelled.settle(error).for_each(Waker::wake);
    }

    /// Returns whether [`cancel`](Self::cancel) has been called.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.is_settled()
    }

    /// Awaits a call, or drops it once this canceller is cancelled. The drop withdraws the call's
    /// request, or releases a grant that has just arrived.
    pub(crate) async fn run<T>(&self, call: impl Future<Output = Result<T>>) -> Result<T> {
        let mut call = pin!(call);
        let mut cancelled = pin!(Lost::new(self.cancelled.clone()));
        poll_fn(|cx| match cancelled.as_mut().poll(cx) {
            Poll::Ready(error) => Poll::Ready(Err(error)),
            Poll::Pending => call.as_mut().poll(cx),
        })
        .await
    }
}

impl std::fmt::Debug for Canceller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Canceller")
            .field("is_cancelled", &self.is_cancelled())
            .finish()
    }
}
