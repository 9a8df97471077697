//! Creates tickets, tracks their expiry and handles their loss.

use super::Core;
use super::arguments::quoted;
use super::deadlines::{Alarm, NEVER, Owner};
use super::effects::{Call, CallCell, Effect, Grant, LossCell, Value};
use super::ending::duration;
use super::expiry_cause::ExpiryCause;
use super::requests::{NS_PER_MS, NS_PER_S, Purpose, RequestKey};
use super::slab::Key;
use crate::errors::{Error, Kind, LostReason};
use crate::events::Event;
use crate::wire::constants_gen::{
    CLIENT_EXPIRY_MARGIN_PER_MILLE, CLIENT_EXTEND_DIVISOR, CLIENT_LONG_WAIT_DIVISOR, LEASE_MS_MIN,
};
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};
use tracing::Level;

/// A ticket's current life cycle state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// The ticket was granted after a long wait. Before returning it to the caller, the client
    /// sends an extend request to confirm how much time is left on the lease.
    Confirming,
    Held,
    Releasing,
    Released,
    Lost,
    HandedOver,
}

impl State {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Confirming => "not confirmed",
            Self::Held => "held",
            Self::Releasing => "being released",
            Self::Released => "released",
            Self::Lost => "lost",
            Self::HandedOver => "handed over",
        }
    }
}

/// The progress of a ticket's release.
pub(crate) enum Release {
    NotRequested,
    Pending(Vec<Call>),
    Ended,
}

pub(crate) type TicketKey = Key<Held>;

/// The core's record of a granted lock. Programs access it through a `Ticket`.
pub(crate) struct Held {
    /// The reference count. References come from the caller, from requests, and from the tables of
    /// held and expired tickets.
    pub(super) ref_count: u32,
    pub(super) alarm: Alarm,
    pub(crate) token: u64,
    pub(super) keys: Arc<[Vec<u8>]>,
    pub(super) shown_keys: Arc<[Vec<u8>]>,
    pub(super) lease_ms: u32,
    pub(super) auto_extend: bool,
    pub(super) acquire_id: u64,
    /// The acquire request that obtained this ticket, or `None` once its caller is no longer
    /// waiting.
    pub(super) acquire: Option<RequestKey>,
    /// The call that was given this ticket. Its future may not have returned the ticket yet.
    pub(super) recipient: Weak<CallCell>,
    pub(super) granted_ns: i64,
    pub(super) expires_ns: i64,
    pub(crate) state: State,
    /// The reason the ticket was lost.
    pub(super) loss: Option<Error>,
    /// When the next automatic renewal is due.
    pub(super) extend_ns: i64,
    /// How late the renewals since the last confirmed one were sent, in all.
    pub(super) late_ns: i64,
    /// Whether a round of connection attempts has failed since the last confirmed renewal.
    pub(super) was_offline: bool,
    /// The extend request in flight, if any. Requests in `deferred` wait for it to finish.
    pub(super) extending: Option<RequestKey>,
    pub(super) deferred: VecDeque<RequestKey>,
    /// Set once a forbidden renewal has been logged, so that retries stay quiet.
    pub(super) refusal_logged: bool,
    /// Set if the client has shut down, or if the server has reported that the ticket no longer
    /// exists. In either case, no more requests are sent for the ticket.
    pub(super) is_gone_on_server: bool,
    /// Set if the program has dropped the ticket while no loss was known.
    pub(super) is_dropped: bool,
    pub(super) release: Release,
    pub(super) release_error: Option<Error>,
    pub(super) waiting_for_loss: Arc<LossCell>,
}

/// Returns the clock drift allowance for the given duration: 0.2 %, rounded up.
fn margin_ns(sum_ns: i64) -> i64 {
    (sum_ns * i64::from(CLIENT_EXPIRY_MARGIN_PER_MILLE) + 999) / 1000
}

impl Core {
    /// Returns an error that says why the ticket was lost. The reason defaults to `Expired` if none
    /// was recorded.
    pub(super) fn lost_error(&self, key: TicketKey) -> Error {
        self.tickets[key]
            .loss
            .clone()
            .unwrap_or_else(|| self.loss(key, LostReason::Expired, None))
    }

    pub(super) fn loss(
        &self,
        key: TicketKey,
        reason: LostReason,
        cause: Option<ExpiryCause>,
    ) -> Error {
        let ticket = &self.tickets[key];
        let keys = quoted(&ticket.shown_keys);
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        let text = format!(
            "the ticket for {keys} with token {} is lost ({reason}){cause}",
            ticket.token
        );
        let error = Error::lost(reason, text);
        if reason == LostReason::Expired {
            self.with_connection_cause(error)
        } else {
            error
        }
    }

    // Creating tickets.

    /// Handles a grant for an acquire request whose caller is still waiting.
    pub(crate) fn granted(&mut self, request: RequestKey, token: u64, waited_ms: u32, now_ns: i64) {
        let key = self.add_ticket(token, request, now_ns);
        let ticket = &mut self.tickets[key];
        let lease_ns = i64::from(ticket.lease_ms) * NS_PER_MS;
        let waited_ns = i64::from(waited_ms) * NS_PER_MS;
        let margin = margin_ns(waited_ns + lease_ns);
        if margin * i64::from(CLIENT_LONG_WAIT_DIVISOR) > lease_ns {
            let lease_ms = ticket.lease_ms;
            self.send_extend(key, lease_ms, Purpose::Confirming, now_ns);
            self.schedule_wait_deadline(request, 0); // The caller is still waiting.
            return;
        }
        let queued_ns = self.requests[request].queued_ns;
        // A server with a fast clock overstates the wait, but the lease can't begin in the future.
        let latest_ns = now_ns + lease_ns - margin_ns(lease_ns);
        ticket.expires_ns = latest_ns.min(queued_ns + waited_ns + lease_ns - margin);
        if ticket.auto_extend {
            let begin_ns = now_ns.min(queued_ns + waited_ns);
            ticket.extend_ns = begin_ns + lease_ns / i64::from(CLIENT_EXTEND_DIVISOR);
        }
        self.deliver(key, now_ns);
    }

    /// Completes an adopt call after the server has replied successfully. Adopt calls are sent to
    /// the server as extend requests.
    pub(crate) fn adopted(&mut self, request: RequestKey, lease_ms: u32, now_ns: i64) {
        let token = self.requests[request].token;
        if self.held.contains_key(&token) {
            self.fail(
                request,
                Error::new(
                    Kind::NotHeld,
                    format!("this client already holds token {token}"),
                ),
            );
            return;
        }
        let key = self.add_ticket(token, request, now_ns);
        let queued_ns = self.requests[request].queued_ns;
        self.update_expiry(key, queued_ns, lease_ms);
        self.deliver(key, now_ns);
    }

    fn add_ticket(&mut self, token: u64, request: RequestKey, now_ns: i64) -> TicketKey {
        let acquire = &self.requests[request];
        let key = self.tickets.insert(Held {
            ref_count: 1, // Held by the request.
            alarm: Alarm::default(),
            token,
            keys: acquire.keys.clone(),
            shown_keys: acquire.shown_keys.clone(),
            lease_ms: acquire.lease_ms,
            auto_extend: acquire.auto_extend,
            acquire_id: acquire.id,
            acquire: Some(request),
            granted_ns: now_ns,
            expires_ns: 0,
            state: State::Confirming,
            loss: None,
            extend_ns: NEVER,
            late_ns: 0,
            was_offline: false,
            extending: None,
            deferred: VecDeque::new(),
            refusal_logged: false,
            is_gone_on_server: false,
            is_dropped: false,
            recipient: Weak::new(),
            release: Release::NotRequested,
            release_error: None,
            waiting_for_loss: Arc::default(),
        });
        self.requests[request].ticket = Some(key);
        self.index_ticket(key);
        key
    }

    pub(super) fn index_ticket(&mut self, key: TicketKey) {
        let ticket = &mut self.tickets[key];
        ticket.ref_count += 1;
        self.held.insert(ticket.token, key);
        for wire_key in ticket.keys.iter() {
            self.held_keys.add(wire_key, ticket.token);
        }
    }

    /// Decrements the ticket's reference count, and frees the ticket if the count reaches 0.
    pub(crate) fn unref_ticket(&mut self, key: TicketKey) {
        let ticket = &mut self.tickets[key];
        ticket.ref_count -= 1;
        if ticket.ref_count == 0 {
            self.deadlines.clear(&mut ticket.alarm);
            self.tickets.remove(key);
        }
    }

    fn grant(&self, key: TicketKey) -> Grant {
        let ticket = &self.tickets[key];
        Grant {
            ticket: key,
            token: ticket.token,
            shown_keys: ticket.shown_keys.clone(),
            lease_ms: ticket.lease_ms,
            loss: ticket.waiting_for_loss.clone(),
        }
    }

    pub(super) fn deliver(&mut self, key: TicketKey, now_ns: i64) {
        let ticket = &mut self.tickets[key];
        let Some(request) = ticket.acquire.take() else {
            return;
        };
        if now_ns >= ticket.expires_ns {
            let error = self.loss(key, LostReason::Expired, Some(ExpiryCause::LateGrant));
            self.tickets[key].loss = Some(error.clone());
            self.remove_ticket(key, State::Lost);
            self.fail(request, error);
            return;
        }
        ticket.state = State::Held;
        ticket.granted_ns = now_ns;
        self.schedule_ticket_deadline(key);
        let (ticket, waited) = (
            &self.tickets[key],
            duration(now_ns - self.requests[request].called_ns),
        );
        let (keys, token) = (ticket.shown_keys.clone(), ticket.token);
        self.notify(|| Event::Granted {
            keys: keys.to_vec(),
            token,
            waited,
        });
        let grant = self.grant(key);
        self.settle(request, Ok(Value::Ticket(grant)));
    }

    // Deadlines.

    pub(super) fn schedule_ticket_deadline(&mut self, key: TicketKey) {
        let ticket = &mut self.tickets[key];
        let mut due_ns = if ticket.state == State::Held {
            ticket.expires_ns
        } else {
            NEVER
        };
        if ticket.extending.is_none() {
            due_ns = due_ns.min(ticket.extend_ns);
        }
        if due_ns != ticket.alarm.due_ns() {
            self.deadlines
                .set(&mut ticket.alarm, Owner::Ticket(key), due_ns);
        }
    }

    /// Called when a ticket needs renewing or has expired.
    pub(super) fn on_ticket_deadline(&mut self, key: TicketKey, now_ns: i64) {
        if self.tickets.get(key).is_none() || self.mark_lost_if_expired(key, now_ns) {
            return;
        }
        let ticket = &self.tickets[key];
        if now_ns >= ticket.extend_ns && ticket.extending.is_none() {
            self.send_auto_extend(key, now_ns);
        }
        self.schedule_ticket_deadline(key);
    }

    /// Marks the ticket as lost if it has expired. Returns whether the ticket is lost.
    pub(crate) fn mark_lost_if_expired(&mut self, key: TicketKey, now_ns: i64) -> bool {
        let ticket = &self.tickets[key];
        if ticket.state == State::Held && now_ns >= ticket.expires_ns {
            let cause = ticket.expiry_cause(now_ns);
            self.remember_expired(key);
            self.mark_lost(key, LostReason::Expired, Some(cause));
        }
        self.tickets[key].state == State::Lost
    }

    pub(super) fn update_expiry(&mut self, key: TicketKey, queued_ns: i64, lease_ms: u32) {
        let ticket = &mut self.tickets[key];
        let left_ns = i64::from(lease_ms) * NS_PER_MS;
        ticket.expires_ns = ticket
            .expires_ns
            .max(queued_ns + left_ns - margin_ns(left_ns));
        ticket.extend_ns = NEVER;
        (ticket.late_ns, ticket.was_offline) = (0, false);
        if ticket.auto_extend {
            let third_ns =
                i64::from(ticket.lease_ms) * NS_PER_MS / i64::from(CLIENT_EXTEND_DIVISOR);
            ticket.extend_ns = queued_ns + third_ns;
        }
    }

    /// Returns the time left on the lease, or 0 if the ticket is no longer held.
    pub(crate) fn remaining_ns(&self, key: TicketKey, now_ns: i64) -> i64 {
        let ticket = &self.tickets[key];
        if ticket.state == State::Held {
            (ticket.expires_ns - now_ns).max(0)
        } else {
            0
        }
    }

    /// Returns the ticket's expiry time on the client's clock.
    pub(crate) fn expires_ns(&self, key: TicketKey) -> i64 {
        self.tickets[key].expires_ns
    }

    /// Returns the reason the ticket was lost, or `None` if it is still held or was released or
    /// handed over.
    pub(crate) fn ticket_error(&self, key: TicketKey, now_ns: i64) -> Option<Error> {
        let ticket = &self.tickets[key];
        match ticket.state {
            State::Lost => Some(self.lost_error(key)),
            State::Held if now_ns >= ticket.expires_ns => {
                let cause = ticket.expiry_cause(now_ns);
                Some(self.loss(key, LostReason::Expired, Some(cause)))
            }
            _ => None,
        }
    }

    /// Checks that the client's tickets are still held by sending an extend request for each one,
    /// in token order. Skips tickets that already have an extend request in flight.
    pub(super) fn revalidate_tickets(&mut self, now_ns: i64) {
        for key in self.held.values().copied().collect::<Vec<_>>() {
            if !self.mark_lost_if_expired(key, now_ns) && self.tickets[key].extending.is_none() {
                self.send_auto_extend(key, now_ns);
                self.schedule_ticket_deadline(key);
            }
        }
    }

    fn send_auto_extend(&mut self, key: TicketKey, now_ns: i64) {
        let ticket = &mut self.tickets[key];
        if ticket.state == State::Held {
            ticket.late_ns += ticket.overdue_ns(now_ns);
        }
        ticket.extend_ns = NEVER;
        let (lease_ms, purpose) = match ticket.state {
            State::Confirming => (ticket.lease_ms, Purpose::Confirming),
            _ if ticket.auto_extend => (ticket.lease_ms, Purpose::Renewal),
            _ => (LEASE_MS_MIN, Purpose::Renewal),
        };
        self.send_extend(key, lease_ms, purpose, now_ns);
    }

    /// Returns whether one ticket has held `wire_key` since `since_ns`.
    pub(super) fn has_held_since(&self, wire_key: &Vec<u8>, since_ns: i64) -> bool {
        let mut tickets = self
            .held_keys
            .candidates(wire_key)
            .filter_map(|token| self.held.get(&token));
        tickets.any(|&key| {
            self.tickets[key].granted_ns <= since_ns && self.tickets[key].keys.contains(wire_key)
        })
    }

    // Lost tickets.

    /// Handles a notification from the server that a ticket has expired or was released by someone
    /// else. Notifications for unknown tokens are ignored.
    pub(crate) fn ticket_dropped(&mut self, token: u64, reason: LostReason, now_ns: i64) {
        if let Some(&key) = self.held.get(&token) {
            let ticket = &mut self.tickets[key];
            ticket.is_gone_on_server = true;
            let has_expired = reason == LostReason::LeaseOver && ticket.state == State::Held;
            let cause = has_expired.then(|| ticket.expiry_cause(now_ns));
            self.mark_lost(key, reason, cause);
        } else if let Some(key) = self.expired.take(token) {
            self.tickets[key].is_gone_on_server = true;
            self.unref_ticket(key);
        }
    }

    /// Marks the ticket as lost, fails its pending calls and notifies its observers.
    pub(super) fn mark_lost(
        &mut self,
        key: TicketKey,
        reason: LostReason,
        cause: Option<ExpiryCause>,
    ) {
        let error = self.loss(key, reason, cause);
        self.tickets[key].loss = Some(error.clone());
        if let Some(acquire) = self.tickets[key].acquire.take() {
            self.remove_ticket(key, State::Lost);
            self.fail_extends(key, &error);
            self.fail(acquire, error);
            return;
        }
        if reason != LostReason::Closed {
            self.log(Level::WARN, error.text()); // The program closed the client itself, so that needs no warning.
        }
        let ticket = &self.tickets[key];
        let (keys, token) = (ticket.shown_keys.clone(), ticket.token);
        self.notify(|| Event::Lost {
            keys: keys.to_vec(),
            token,
            reason,
        });
        self.remove_ticket(key, State::Lost);
        self.fail_extends(key, &error);
    }

    /// Fails the pending extend calls for a ticket that is no longer held.
    pub(super) fn fail_extends(&mut self, key: TicketKey, error: &Error) {
        if let Some(extending) = self.tickets[key].extending.take() {
            self.fail(extending, error.clone());
            self.withdraw(extending);
        }
        self.fail_deferred(key, error);
    }

    pub(super) fn fail_deferred(&mut self, key: TicketKey, error: &Error) {
        for deferred in std::mem::take(&mut self.tickets[key].deferred) {
            self.fail(deferred, error.clone());
        }
    }

    /// Removes a ticket from the table of held tickets and sets its new state.
    pub(super) fn remove_ticket(&mut self, key: TicketKey, state: State) {
        let ticket = &mut self.tickets[key];
        ticket.state = state;
        ticket.extend_ns = NEVER;
        self.deadlines.clear(&mut ticket.alarm);
        let (token, waiting) = (ticket.token, ticket.waiting_for_loss.clone());
        for wire_key in ticket.keys.iter() {
            self.held_keys.remove(wire_key, token);
        }
        if state == State::Lost {
            self.effects
                .push(Effect::Lost(waiting, self.lost_error(key)));
        }
        if self.held.remove(&token).is_some() {
            self.to_unref.push(key);
        }
    }

    fn remember_expired(&mut self, key: TicketKey) {
        let ticket = &mut self.tickets[key];
        ticket.ref_count += 1;
        for forgotten in self.expired.add(ticket.token, key, ticket.expires_ns) {
            self.unref_ticket(forgotten);
        }
    }
}

/// An index of the held tickets by key. It stores hashes, which saves a copy of each key.
#[derive(Default)]
pub(crate) struct HeldKeys {
    hasher: RandomState,
    hashes_and_tokens: BTreeSet<(u64, u64)>,
}

impl HeldKeys {
    fn add(&mut self, key: &[u8], token: u64) {
        self.hashes_and_tokens
            .insert((self.hasher.hash_one(key), token));
    }

    fn remove(&mut self, key: &[u8], token: u64) {
        self.hashes_and_tokens
            .remove(&(self.hasher.hash_one(key), token));
    }

    /// Returns the tokens of the tickets that hold this key, or another with the same hash.
    fn candidates(&self, key: &[u8]) -> impl Iterator<Item = u64> {
        let hash = self.hasher.hash_one(key);
        self.hashes_and_tokens
            .range((hash, 0)..=(hash, u64::MAX))
            .map(|&(_, token)| token)
    }
}

/// Tickets that have expired according to the client's clock. They are kept in case the server
/// later reports that it has dropped them. The server sends that report as soon as the lease
/// expires, so old entries can safely be evicted.
#[derive(Default)]
pub(crate) struct Expired {
    by_token: HashMap<u64, TicketKey>,
    oldest: VecDeque<(i64, u64)>,
}

const EXPIRED_KEPT_NS: i64 = 60 * NS_PER_S;

impl Expired {
    /// Adds a ticket and returns any old tickets that were evicted.
    fn add(&mut self, token: u64, key: TicketKey, expires_ns: i64) -> Vec<TicketKey> {
        self.by_token.insert(token, key);
        self.oldest.push_back((expires_ns, token));
        let mut forgotten = Vec::new();
        let is_old = |(oldest_ns, _): &mut (i64, u64)| expires_ns - *oldest_ns > EXPIRED_KEPT_NS;
        while let Some((_, token)) = self.oldest.pop_front_if(is_old) {
            forgotten.extend(self.by_token.remove(&token));
        }
        forgotten
    }

    /// Removes and returns the ticket with this token, if present.
    pub(super) fn take(&mut self, token: u64) -> Option<TicketKey> {
        self.by_token.remove(&token)
    }
}
