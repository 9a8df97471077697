//! Lease extension and ticket hand-over.

use super::Core;
use super::arguments::{format_reference, quoted};
use super::effects::{Call, Value};
use super::ending::duration;
use super::requests::{NS_PER_MS, Purpose, Request, RequestKey};
use super::tickets::{State, TicketKey};
use crate::errors::{Error, Kind, LostReason};
use crate::events::Event;
use crate::wire::constants_gen::{CLIENT_EXTEND_RETRY_MS, OP_EXTEND};
use crate::wire::requests as frames;

impl Core {
    /// Handles an explicit call to extend a lease. If the ticket already has an extend request in
    /// flight, the new request is queued behind it. `lease_ms` defaults to the ticket's lease
    /// duration.
    pub(super) fn extend(
        &mut self,
        ticket: TicketKey,
        lease_ms: Option<u32>,
        call: Call,
        now_ns: i64,
    ) -> RequestKey {
        let lease_ms = lease_ms.unwrap_or(self.tickets[ticket].lease_ms);
        let key = self.new_extend(ticket, lease_ms, Purpose::Caller, Some(call), now_ns);
        if let Some(error) = self.not_usable(ticket, now_ns) {
            self.fail(key, error);
        } else if self.tickets[ticket].extending.is_some() {
            self.tickets[ticket].deferred.push_back(key);
        } else {
            self.issue_extend(ticket, key, now_ns);
        }
        key
    }

    fn new_extend(
        &mut self,
        ticket: TicketKey,
        lease_ms: u32,
        purpose: Purpose,
        call: Option<Call>,
        now_ns: i64,
    ) -> RequestKey {
        let mut request = Request::new(OP_EXTEND, call, now_ns, self.stalled_ns);
        request.ticket = Some(ticket);
        request.lease_ms = lease_ms;
        request.purpose = purpose;
        self.tickets[ticket].ref_count += 1;
        self.requests.insert(request)
    }

    pub(crate) fn not_usable(&mut self, key: TicketKey, now_ns: i64) -> Option<Error> {
        if self.mark_lost_if_expired(key, now_ns) {
            return Some(self.lost_error(key));
        }
        let ticket = &self.tickets[key];
        let keys = || quoted(&ticket.shown_keys);
        match ticket.state {
            State::Held => None,
            state => Some(Error::new(
                Kind::NotHeld,
                format!("the ticket for {} is {}", keys(), state.as_str()),
            )),
        }
    }

    pub(super) fn send_extend(
        &mut self,
        ticket: TicketKey,
        lease_ms: u32,
        purpose: Purpose,
        now_ns: i64,
    ) {
        let key = self.new_extend(ticket, lease_ms, purpose, None, now_ns);
        self.issue_extend(ticket, key, now_ns);
    }

    fn issue_extend(&mut self, ticket: TicketKey, key: RequestKey, now_ns: i64) {
        let id = self.take_id();
        let timeout_at_ns = self.requests[key].called_ns + self.reply_timeout_ns();
        let held = &mut self.tickets[ticket];
        held.extending = Some(key);
        let request = &mut self.requests[key];
        request.id = id;
        request.frame = frames::extend(id, held.token, request.lease_ms, &held.keys[0]);
        self.set_timeout_at(key, timeout_at_ns);
        self.issue(key, now_ns);
    }

    /// Marks an extend request as finished and returns its ticket.
    fn clear_in_flight_extend(&mut self, key: RequestKey) -> Option<TicketKey> {
        let ticket = self.requests[key].ticket?;
        let held = &mut self.tickets[ticket];
        if held.extending == Some(key) {
            held.extending = None;
        }
        Some(ticket)
    }

    /// Handles the reply to a successful extend request.
    pub(crate) fn on_extended(&mut self, key: RequestKey, lease_ms: u32, now_ns: i64) {
        let Some(ticket) = self.clear_in_flight_extend(key) else {
            return;
        };
        let queued_ns = self.requests[key].queued_ns;
        if self.requests[key].settled {
            self.send_next_deferred(ticket, now_ns);
            return;
        }
        if self.tickets[ticket].state == State::Confirming {
            self.update_expiry(ticket, queued_ns, lease_ms);
            self.settle(key, Ok(Value::Nothing));
            self.deliver(ticket, now_ns);
            return;
        }
        if self.mark_lost_if_expired(ticket, now_ns) {
            let error = self.lost_error(ticket);
            self.fail(key, error);
            return;
        }
        if self.tickets[ticket].state == State::Held {
            self.update_expiry(ticket, queued_ns, lease_ms);
            let remaining = duration(self.remaining_ns(ticket, now_ns));
            let held = &self.tickets[ticket];
            let (keys, token) = (held.shown_keys.clone(), held.token);
            self.notify(|| Event::Extended {
                keys: keys.to_vec(),
                token,
                remaining,
            });
        }
        self.settle(key, Ok(Value::Nothing));
        self.send_next_deferred(ticket, now_ns);
    }

    /// Handles a `not_held` reply to an extend request, which means that the ticket no longer
    /// exists.
    pub(super) fn on_not_held(&mut self, key: RequestKey, now_ns: i64) {
        let Some(ticket) = self.clear_in_flight_extend(key) else {
            return;
        };
        if self.requests[key].settled {
            self.send_next_deferred(ticket, now_ns);
            return;
        }
        if matches!(self.tickets[ticket].state, State::Held | State::Confirming) {
            self.tickets[ticket].is_gone_on_server = true;
            self.mark_lost(ticket, LostReason::NotHeld, None);
        }
        let error = if self.tickets[ticket].state == State::Lost {
            self.lost_error(ticket)
        } else {
            let keys = quoted(&self.tickets[ticket].shown_keys);
            Error::new(Kind::NotHeld, format!("the ticket for {keys} was released"))
        };
        self.fail(key, error);
    }

    /// Called when an extend request has failed but the ticket may still be held. The client
    /// retries the request if the lease still needs extending.
    pub(super) fn on_extend_failed(&mut self, key: RequestKey, error: Error, now_ns: i64) {
        self.fail(key, error);
        let purpose = self.requests[key].purpose;
        let was_extending = self.requests[key]
            .ticket
            .is_some_and(|ticket| self.tickets[ticket].extending == Some(key));
        let Some(ticket) = self.clear_in_flight_extend(key) else {
            return;
        };
        let held = &mut self.tickets[ticket];
        let needed = held.auto_extend || purpose != Purpose::Caller;
        if was_extending && needed && matches!(held.state, State::Held | State::Confirming) {
            held.extend_ns = now_ns + i64::from(CLIENT_EXTEND_RETRY_MS) * NS_PER_MS;
        }
        self.send_next_deferred(ticket, now_ns);
    }

    /// Called when an extend request completes. Sends the next extend request queued for the same
    /// ticket, if any, and updates the ticket's deadline.
    fn send_next_deferred(&mut self, key: TicketKey, now_ns: i64) {
        while self.tickets[key].extending.is_none() {
            let Some(deferred) = self.tickets[key].deferred.pop_front() else {
                break;
            };
            if self
                .requests
                .get(deferred)
                .is_none_or(|request| request.settled)
            {
                continue;
            }
            let late = now_ns
                >= self.with_stalls(
                    deferred,
                    self.requests[deferred].called_ns + self.reply_timeout_ns(),
                );
            let error = self.not_usable(key, now_ns).or_else(|| {
                late.then(|| Error::no_answer("an earlier extend was not answered in time"))
            });
            match error {
                Some(error) => self.fail(deferred, error),
                None => self.issue_extend(key, deferred, now_ns),
            }
        }
        self.schedule_ticket_deadline(key);
    }

    // Ticket hand-over.

    /// Gives up ownership of the ticket without contacting the server. The client ignores any later
    /// replies for this ticket.
    pub(crate) fn hand_over(&mut self, key: TicketKey, now_ns: i64) -> Result<String, Error> {
        if let Some(error) = self.not_usable(key, now_ns) {
            return Err(error);
        }
        self.remove_ticket(key, State::HandedOver);
        let ticket = &self.tickets[key];
        let reference = format_reference(ticket.token, &ticket.keys[0]);
        let keys = quoted(&ticket.shown_keys);
        self.fail_extends(
            key,
            &Error::new(
                Kind::NotHeld,
                format!("the ticket for {keys} was handed over during the call"),
            ),
        );
        Ok(reference)
    }
}
