//! Opens the first connection, and handles later disconnects and reconnects.

use super::Core;
use super::effects::Call;
use super::requests::{NS_PER_MS, RequestKey};
use crate::errors::{Error, Kind, LostReason};
use crate::events::Event;
use crate::wire::constants_gen::{ERROR_AUTH_FAILED, ERROR_BAD_FRAME, ERROR_TAKEN_OVER};
use tracing::Level;

impl Core {
    /// Starts connecting. The call completes once a server is ready for requests or the client
    /// stops trying.
    pub(crate) fn open(&mut self, call: Call, now_ns: i64) {
        self.opening = Some(call);
        self.opening_until_ns = now_ns + i64::from(self.settings.connect_for_ms) * NS_PER_MS;
        self.link().start_link(now_ns);
    }

    /// Ends a pending `open`. Its caller has stopped waiting, so only the log can say what failed.
    pub(super) fn cancel_open(&mut self, closed: Error) {
        let Some(opening) = self.opening.take() else {
            return;
        };
        let has_failures = self.link.rounds.has_failures();
        if let Some(error) = self
            .round_failure
            .clone()
            .or_else(|| has_failures.then(|| self.link.round_error(&self.settings)))
        {
            self.log(Level::WARN, format!("connecting was cancelled: {error}"));
        }
        self.settle_call(Some(opening), Err(closed));
    }

    /// Resends pending requests, then checks that the client's tickets are still held.
    pub(super) fn on_connected(&mut self, now_ns: i64) {
        let address = self.link.address();
        self.round_failure = None;
        self.log(Level::DEBUG, format!("connected to {address}"));
        self.notify(|| Event::Connected { address });
        let opening = self.opening.take();
        self.settle_call(opening, Ok(()));
        self.resend_pending(now_ns);
        self.revalidate_tickets(now_ns);
    }

    /// Handles a lost connection: discards abandoned requests and times out overdue acquires.
    pub(super) fn on_disconnected(&mut self, reason: &str, now_ns: i64) {
        let address = self.link.address();
        self.log(
            Level::INFO,
            format!("disconnected from {address}: {reason}"),
        );
        self.notify(|| Event::Disconnected {
            address,
            reason: reason.to_owned(),
        });
        self.drop_abandoned();
        let confirming = self
            .held
            .values()
            .filter_map(|key| self.tickets[*key].acquire);
        let waiting: Vec<RequestKey> = self.pending.values().copied().chain(confirming).collect();
        for key in waiting {
            if self.requests[key].is_acquire() && !self.requests[key].settled {
                self.time_out_if_overdue(key, now_ns);
            }
        }
    }

    /// Called when every endpoint has been tried without success. Returns true if the client should
    /// retry automatically, or false if it should wait for the program's next call.
    pub(super) fn on_round_failed(&mut self, error: &Error, now_ns: i64) -> bool {
        if self.is_closing {
            self.close_timer.failed_rounds += 1;
            if error.kind() == Kind::Auth {
                self.finish_close(now_ns);
            }
            return true;
        }
        if self.opening.is_some() {
            if error.kind() != Kind::Auth && !self.link.next_round_is_late(self.opening_until_ns) {
                self.round_failure = Some(error.clone());
                return true;
            }
            let opening = self.opening.take();
            self.settle_call(opening, Err(error.clone()));
            let closed = Error::new(
                Kind::Closed,
                format!("the client could not be opened: {error}"),
            );
            self.shut_down(closed.because(error.clone()), LostReason::Closed, now_ns);
            return false;
        }
        let level = if self.round_failure.is_none() {
            for &key in self.held.values() {
                self.tickets[key].was_offline = true;
            }
            Level::WARN
        } else {
            Level::DEBUG
        };
        self.round_failure = Some(error.clone());
        self.log(level, error.text());
        if error.kind() == Kind::Auth {
            return self.on_auth_failure(error, now_ns);
        }
        true
    }

    /// Handles an error that the server sends before it closes the connection.
    pub(super) fn on_fatal_error(&mut self, code: u8, text: &str, now_ns: i64) {
        if code == ERROR_TAKEN_OVER {
            self.log(Level::WARN, text);
            let closed = Error::new(Kind::Closed, format!("a newer client took over: {text}"));
            self.shut_down(closed, LostReason::TakenOver, now_ns);
            return;
        }
        match code {
            ERROR_AUTH_FAILED if self.is_closing => return self.finish_close(now_ns),
            ERROR_BAD_FRAME => self.fail_pending(&Error::new(Kind::Protocol, text), now_ns),
            ERROR_AUTH_FAILED => {
                self.on_auth_failure(&Error::new(Kind::Auth, text), now_ns);
            }
            _ => {}
        }
        let event = self.link().drop_connection(text, now_ns);
        self.handle_link_event(event, now_ns);
    }
}
