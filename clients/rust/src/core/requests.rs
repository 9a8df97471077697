//! Tracks requests until they are answered.

use super::arguments::EXCLUSIVE;
use super::deadlines::{Alarm, NEVER};
use super::effects::{Call, Effect, Outcome, Value};
use super::slab::Key;
use super::tickets::TicketKey;
use super::{Core, ProtocolError};
use crate::errors::Error;
use crate::wire::constants_gen::{
    OP_ACQUIRE, OP_ACQUIRE_LIMITED, OP_ACQUIRE_SET, OP_CANCEL, OP_EXTEND, OP_INSPECT, OP_PING,
    OP_RELEASE, WAIT_MS_FOREVER,
};
use std::sync::Arc;

pub(crate) const NS_PER_MS: i64 = 1_000_000;
pub(crate) const NS_PER_S: i64 = 1_000_000_000;

pub(crate) const ACQUIRES: &[u8] = &[OP_ACQUIRE, OP_ACQUIRE_SET, OP_ACQUIRE_LIMITED];
pub(crate) const ANY: &[u8] = &[
    OP_ACQUIRE,
    OP_ACQUIRE_SET,
    OP_RELEASE,
    OP_EXTEND,
    OP_CANCEL,
    OP_PING,
    OP_ACQUIRE_LIMITED,
    OP_INSPECT,
];

/// The purpose of an extend request, which determines how its reply is handled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The program called `extend`.
    Caller,
    /// Sent automatically, either to renew the lease once a third of it has elapsed or to check the
    /// ticket after a reconnect.
    Renewal,
    /// Checks that a ticket granted after a long wait is still valid. The caller receives the
    /// ticket only after this check.
    Confirming,
    /// Takes over a ticket that another client handed over.
    Adopting,
}

pub(crate) type RequestKey = Key<Request>;

/// A request. Its id and bytes stay the same each time it is resent.
pub(crate) struct Request {
    pub(crate) alarm: Alarm,
    pub(crate) op: u8,
    pub(crate) purpose: Purpose,
    pub(crate) settled: bool,
    pub(crate) is_pending: bool,
    pub(crate) id: u64,
    pub(crate) frame: Vec<u8>,
    pub(crate) call: Option<Call>,
    pub(crate) called_ns: i64,
    /// The client's total of stalled time when the call was made.
    pub(crate) stalled_before_ns: i64,
    /// A timestamp taken just before the request was last queued for sending.
    pub(crate) queued_ns: i64,
    /// The number of times the request has been written to a socket, including partial writes.
    pub(crate) send_count: u32,
    /// The serial number of the connection that the request was last sent on. A reply is valid only
    /// on that connection.
    pub(crate) sent_serial: u64,
    /// Whether the call waits for the reply to a cancel, which would also release a grant.
    pub(crate) is_cancelled: bool,
    /// The deadline after which the client gives up on the request, not counting stalls.
    pub(crate) timeout_at_ns: i64,
    /// When to log a warning about a long wait.
    pub(crate) warn_ns: i64,
    pub(crate) has_waited_long: bool,
    pub(crate) keys: Arc<[Vec<u8>]>,
    pub(crate) shown_keys: Arc<[Vec<u8>]>,
    pub(crate) wait_ms: u32,
    pub(crate) lease_ms: u32,
    pub(crate) limit: u16,
    pub(crate) auto_extend: bool,
    pub(crate) ticket: Option<TicketKey>,
    /// For an adopt request, the ticket's token.
    pub(crate) token: u64,
    /// For a cancel request, the id of the acquire to cancel.
    pub(crate) acquire_id: u64,
}

impl Request {
    pub(crate) fn new(op: u8, call: Option<Call>, now_ns: i64, stalled_before_ns: i64) -> Self {
        let no_keys: Arc<[Vec<u8>]> = Arc::default();
        Self {
            alarm: Alarm::default(),
            op,
            purpose: Purpose::Caller,
            settled: false,
            is_pending: false,
            id: 0,
            frame: Vec::new(),
            call,
            called_ns: now_ns,
            stalled_before_ns,
            queued_ns: now_ns,
            send_count: 0,
            sent_serial: 0,
            is_cancelled: false,
            timeout_at_ns: NEVER,
            warn_ns: NEVER,
            has_waited_long: false,
            keys: no_keys.clone(),
            shown_keys: no_keys,
            wait_ms: WAIT_MS_FOREVER,
            lease_ms: 0,
            limit: EXCLUSIVE,
            auto_extend: false,
            ticket: None,
            token: 0,
            acquire_id: 0,
        }
    }

    pub(crate) fn is_acquire(&self) -> bool {
        ACQUIRES.contains(&self.op)
    }

    /// Returns whether the client must keep resending this request until the server replies, even
    /// if the caller has stopped waiting.
    pub(crate) fn is_always_resent(&self) -> bool {
        matches!(self.op, OP_RELEASE | OP_CANCEL)
    }
}

impl Core {
    /// Allocates the next request id. The counter is not reset when the client reconnects.
    pub(crate) fn take_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(crate) fn last_id(&self) -> u64 {
        self.last_id
    }

    /// Returns the pending requests in ascending id order.
    pub(crate) fn in_order(&self) -> Vec<RequestKey> {
        self.pending.values().copied().collect()
    }

    /// After a disconnect, discards abandoned requests, since their replies can no longer arrive.
    /// Release and cancel requests are kept.
    pub(crate) fn drop_abandoned(&mut self) {
        for key in self.in_order() {
            let request = &self.requests[key];
            if request.settled && !request.is_always_resent() {
                self.remove_pending(request.id);
            }
        }
    }

    /// Removes a request from the table of pending requests.
    pub(crate) fn remove_pending(&mut self, id: u64) {
        if let Some(key) = self.pending.remove(&id) {
            let request = &mut self.requests[key];
            request.is_pending = false;
            self.pending_cleanups -= usize::from(request.is_always_resent());
            self.to_reap.push(key);
        }
    }

    /// Finds the request that matches a reply.
    pub(crate) fn match_reply(&self, id: u64, of: &[u8]) -> Result<RequestKey, ProtocolError> {
        match self.pending.get(&id) {
            Some(&key)
                if self.requests[key].sent_serial == self.link.serial
                    && of.contains(&self.requests[key].op) =>
            {
                Ok(key)
            }
            _ => Err(ProtocolError::new(format!(
                "unexpected reply to request {id}"
            ))),
        }
    }

    /// Finds the request that matches a reply, and removes it from the pending requests.
    pub(crate) fn take_pending(&mut self, id: u64, of: &[u8]) -> Result<RequestKey, ProtocolError> {
        let key = self.match_reply(id, of)?;
        self.remove_pending(id);
        self.link.has_replied = true;
        self.deadlines.clear(&mut self.requests[key].alarm);
        Ok(key)
    }

    /// Delivers the outcome to the caller. Does nothing if the request already has a result.
    pub(crate) fn settle(&mut self, key: RequestKey, outcome: Outcome) {
        if self.requests.get(key).is_none_or(|request| request.settled) {
            return;
        }
        let request = &mut self.requests[key];
        request.settled = true;
        if request.has_waited_long {
            self.long_waits.end(request);
        }
        self.deadlines.clear(&mut request.alarm);
        let call = request.call.take();
        self.to_reap.push(key);
        if let Some(call) = call {
            if let Ok(Value::Ticket(grant)) = &outcome {
                let ticket = &mut self.tickets[grant.ticket];
                ticket.ref_count += 1; // The caller's own handle.
                ticket.recipient = Arc::downgrade(&call);
            }
            self.effects.push(Effect::Settled(call, outcome));
        }
    }

    pub(crate) fn fail(&mut self, key: RequestKey, error: Error) {
        self.settle(key, Err(error));
    }

    /// Discards an abandoned request, unless its reply can still arrive on this connection.
    pub(crate) fn withdraw(&mut self, key: RequestKey) {
        let Some(request) = self.requests.get(key) else {
            return;
        };
        if request.is_pending
            && (request.send_count == 0
                || request.sent_serial != self.link.serial
                || !self.link.is_ready())
        {
            self.remove_pending(request.id);
        }
    }

    /// Frees requests and tickets that are no longer referenced. Runs after every call into the
    /// core.
    pub(crate) fn reap(&mut self) {
        while let Some(key) = self.to_reap.pop() {
            if let Some(request) = self.requests.get(key)
                && request.settled
                && !request.is_pending
                && let Some(mut request) = self.requests.remove(key)
            {
                self.deadlines.clear(&mut request.alarm);
                if let Some(ticket) = request.ticket {
                    self.unref_ticket(ticket);
                }
            }
        }
        while let Some(ticket) = self.to_unref.pop() {
            self.unref_ticket(ticket);
        }
    }
}
