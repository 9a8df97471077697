//! Releases tickets.

use super::Core;
use super::arguments::quoted;
use super::effects::{Call, Effect, Value};
use super::ending::duration;
use super::requests::{NS_PER_MS, Request, RequestKey};
use super::tickets::{Release, State, TicketKey};
use crate::errors::{Error, Kind, LostReason};
use crate::events::Event;
use crate::wire::constants_gen::{CLIENT_RELEASE_BOUND_MS_MIN, OP_RELEASE};
use crate::wire::requests as frames;
use tracing::Level;

fn dropped_text(loss: &Error) -> String {
    format!("{loss}; the program dropped it without a release")
}

impl Core {
    /// Releases a ticket. Repeated calls get the same result as the first.
    pub(crate) fn release_ticket(&mut self, key: TicketKey, call: Option<Call>, now_ns: i64) {
        let is_lost = self.mark_lost_if_expired(key, now_ns);
        let is_refused = self.has_ended();
        let ticket = &mut self.tickets[key];
        let outcome = match (&mut ticket.release, ticket.state) {
            (Release::Pending(calls), _) => {
                calls.extend(call);
                self.link().start_link(now_ns); // After an auth error, the link may be idle.
                return;
            }
            (Release::Ended, _) => ticket.release_error.clone().map_or(Ok(()), Err),
            (Release::NotRequested, _) if is_lost && (ticket.is_gone_on_server || is_refused) => {
                Err(self.lost_error(key))
            }
            (Release::NotRequested, State::Held | State::Lost | State::Confirming) => {
                ticket.release = Release::Pending(call.into_iter().collect());
                self.send_release(key, now_ns);
                return;
            }
            (Release::NotRequested, _) => Ok(()),
        };
        self.settle_call(call, outcome);
    }

    /// Returns a warning if a ticket that the program has just dropped is lost. If only its release
    /// finds a loss, an effect follows.
    pub(crate) fn loss_at_drop(&mut self, key: TicketKey, now_ns: i64) -> Option<String> {
        let ticket = &mut self.tickets[key];
        ticket.is_dropped = ticket.loss.is_none();
        let loss = ticket.loss.as_ref()?;
        if loss.lost_reason() == Some(LostReason::Closed) && now_ns < ticket.expires_ns {
            return None; // It is normal to close a client just before its tickets are dropped.
        }
        Some(dropped_text(loss))
    }

    fn send_release(&mut self, key: TicketKey, now_ns: i64) {
        let ticket = &mut self.tickets[key];
        ticket.ref_count += 1; // Held by the request.
        if ticket.state == State::Lost {
            let token = ticket.token;
            self.unreleased.remove(&ticket.acquire_id);
            if self.expired.take(token).is_some() {
                self.unref_ticket(key);
            }
            self.tickets[key].release_error = Some(self.lost_error(key));
        } else {
            self.remove_ticket(key, State::Releasing);
            let ticket = &self.tickets[key];
            if !ticket.deferred.is_empty() {
                let error = Error::new(
                    Kind::NotHeld,
                    format!("{} was released", quoted(&ticket.shown_keys)),
                );
                self.fail_deferred(key, &error);
            }
        }
        let mut request = Request::new(OP_RELEASE, None, now_ns, self.stalled_ns);
        request.ticket = Some(key);
        request.lease_ms = self.tickets[key].lease_ms;
        request.id = self.take_id();
        let ticket = &self.tickets[key];
        request.frame = frames::release(request.id, ticket.token, &ticket.keys[0]);
        let request = self.requests.insert(request);
        let least_ns = now_ns + i64::from(CLIENT_RELEASE_BOUND_MS_MIN) * NS_PER_MS;
        self.set_timeout_at(
            request,
            self.tickets[key]
                .expires_ns
                .max(least_ns)
                .min(now_ns + self.reply_timeout_ns()),
        );
        self.issue(request, now_ns);
    }

    /// Handles the server's reply to a release request. If the request was resent, a `not_held`
    /// reply is taken to mean that an earlier attempt succeeded.
    pub(crate) fn on_release_reply(&mut self, key: RequestKey, was_released: bool, now_ns: i64) {
        let request = &self.requests[key];
        if request.settled {
            return;
        }
        if was_released || request.send_count > 1 {
            self.complete_release(key, None, now_ns);
            return;
        }
        let Some(ticket) = request.ticket else { return };
        let not_held = self.loss(ticket, LostReason::NotHeld, None);
        let error = self.tickets[ticket].loss.get_or_insert(not_held).clone();
        if self.tickets[ticket].is_dropped {
            self.effects
                .push(Effect::LossAfterDrop(dropped_text(&error)));
        }
        self.complete_release(key, Some(error), now_ns);
    }

    /// Stops waiting for the reply to a release request. The request stays queued.
    pub(super) fn on_release_timeout(&mut self, key: RequestKey, now_ns: i64) {
        let Some(ticket) = self.requests[key]
            .ticket
            .map(|ticket| &self.tickets[ticket])
        else {
            return;
        };
        if ticket.release_error.is_none() {
            let text = format!(
                "the release of {} is not answered yet; it stays queued",
                quoted(&ticket.shown_keys)
            );
            self.log(Level::WARN, text);
        }
        self.complete_release(key, None, now_ns);
    }

    /// Fails the calls that wait for a release request, which stays queued. If the ticket was lost
    /// before its release, the loss outranks `error`.
    pub(super) fn fail_release_calls(&mut self, key: TicketKey, error: &Error) {
        let ticket = &mut self.tickets[key];
        let error = ticket.release_error.as_ref().unwrap_or(error).clone();
        if let Release::Pending(calls) = &mut ticket.release {
            for call in std::mem::take(calls) {
                self.settle_call(Some(call), Err(error.clone()));
            }
        }
    }

    /// Completes a release request and notifies all waiting callers. If the ticket was already
    /// marked as lost, its state does not change.
    pub(super) fn complete_release(&mut self, key: RequestKey, error: Option<Error>, now_ns: i64) {
        let Some(ticket) = self.requests[key].ticket else {
            return;
        };
        self.settle(key, Ok(Value::Nothing));
        let held = &mut self.tickets[ticket];
        if held.release_error.is_none() {
            held.release_error = error;
        }
        let calls = match std::mem::replace(&mut held.release, Release::Ended) {
            Release::Pending(calls) => calls,
            Release::NotRequested | Release::Ended => Vec::new(),
        };
        let outcome = held.release_error.clone().map_or(Ok(()), Err);
        if held.state == State::Releasing {
            held.state = State::Released;
            if outcome.is_ok() {
                let (keys, token) = (held.shown_keys.clone(), held.token);
                let held_for = duration(now_ns - held.granted_ns);
                self.notify(|| Event::Released {
                    keys: keys.to_vec(),
                    token,
                    held: held_for,
                });
            }
        }
        for call in calls {
            self.settle_call(Some(call), outcome.clone());
        }
    }
}
