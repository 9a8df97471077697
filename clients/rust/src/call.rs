//! Futures that represent calls to the client's core.

use crate::core::Command;
use crate::core::effects::{Call, Outcome};
use crate::core::requests::RequestKey;
use crate::driver::Driver;
use crate::errors::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Keeps a client alive. The client closes automatically when the last reference is dropped.
pub(crate) struct ClientGuard {
    pub(crate) driver: Arc<Driver>,
}

impl Drop for ClientGuard {
    fn drop(&mut self) {
        self.driver
            .enter(|inner, now_ns| inner.core.close(None, now_ns));
    }
}

/// The future for one call. The call starts on the first poll, and is abandoned if the future is
/// dropped before it completes.
pub(crate) struct Calling {
    guard: Arc<ClientGuard>,
    state: State,
}

enum State {
    New(Command),
    /// The call is waiting for its result. If the future is dropped now, any request that it
    /// started is abandoned.
    Waiting {
        call: Call,
        request: Option<RequestKey>,
    },
    Failed(Error),
    Ended,
}

impl Calling {
    pub(crate) fn new(guard: Arc<ClientGuard>, command: Result<Command, Error>) -> Self {
        let state = command.map_or_else(State::Failed, State::New);
        Self { guard, state }
    }

    pub(crate) fn guard(&self) -> &Arc<ClientGuard> {
        &self.guard
    }

    fn begin(&mut self, command: Command) -> Result<(), Error> {
        let call = Call::default();
        let request = self
            .guard
            .driver
            .enter(|inner, now_ns| inner.core.start(command, &call, now_ns))?;
        self.state = State::Waiting { call, request };
        Ok(())
    }
}

impl Future for Calling {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        match std::mem::replace(&mut self.state, State::Ended) {
            State::New(command) => {
                if let Err(error) = self.begin(command) {
                    return Poll::Ready(Err(error));
                }
            }
            State::Failed(error) => return Poll::Ready(Err(error)),
            waiting => self.state = waiting,
        }
        let State::Waiting { call, .. } = &self.state else {
            panic!("a call was polled after it completed")
        };
        let polled = call.poll(cx);
        if polled.is_ready() {
            self.state = State::Ended;
        }
        polled
    }
}

impl Drop for Calling {
    fn drop(&mut self) {
        let State::Waiting {
            call,
            request: Some(request),
        } = &self.state
        else {
            return;
        };
        self.guard
            .driver
            .enter_to_drop(|core, now_ns| core.abandon(*request, call.take(), now_ns));
    }
}

/// Awaits a call that returns no value on success.
pub(crate) async fn discard_value(calling: Calling) -> Result<(), Error> {
    calling.await.map(|_| ())
}
