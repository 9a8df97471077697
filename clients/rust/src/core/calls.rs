//! Starts API calls by validating their arguments and building their requests.

use super::Core;
use super::arguments::{AcquireOptions, EXCLUSIVE, parse_reference, wire_set};
use super::deadlines::Owner;
use super::effects::Call;
use super::requests::{NS_PER_MS, Purpose, Request, RequestKey};
use super::tickets::TicketKey;
use crate::errors::Error;
use crate::wire::constants_gen::{
    CLIENT_WAIT_WARNING_MS, HOLDER_LIMIT_SHARED, OP_ACQUIRE, OP_ACQUIRE_LIMITED, OP_ACQUIRE_SET,
    OP_EXTEND, OP_INSPECT, OP_PING, WAIT_MS_FOREVER, WAIT_MS_TRY,
};
use crate::wire::requests as frames;
use std::sync::Arc;

/// An operation that a caller asks the client to perform.
pub(crate) enum Command {
    Open,
    Close,
    Acquire {
        keys: Vec<Vec<u8>>,
        limit: u16,
        options: AcquireOptions,
    },
    Adopt {
        reference: String,
        options: AcquireOptions,
    },
    Inspect {
        key: Vec<u8>,
    },
    Ping,
    Extend {
        ticket: TicketKey,
        lease_ms: Option<u32>,
    },
    Release {
        ticket: TicketKey,
    },
}

impl Core {
    /// Starts a call. If the call can be cancelled, returns a handle to pass to `abandon`. A call
    /// that fails immediately does not consume a request id.
    pub(crate) fn start(
        &mut self,
        command: Command,
        call: &Call,
        now_ns: i64,
    ) -> Result<Option<RequestKey>, Error> {
        let call = call.clone();
        match command {
            Command::Open => self.open(call, now_ns),
            Command::Close => self.close(Some(call), now_ns),
            Command::Release { ticket } => self.release_ticket(ticket, Some(call), now_ns),
            Command::Acquire {
                keys,
                limit,
                options,
            } => return self.acquire(keys, limit, options, call, now_ns).map(Some),
            Command::Adopt { reference, options } => {
                return self.adopt(&reference, options, call, now_ns).map(Some);
            }
            Command::Inspect { key } => return self.inspect(key, call, now_ns).map(Some),
            Command::Ping => return self.ping(call, now_ns).map(Some),
            Command::Extend { ticket, lease_ms } => {
                return Ok(Some(self.extend(ticket, lease_ms, call, now_ns)));
            }
        }
        Ok(None)
    }

    fn acquire(
        &mut self,
        keys: Vec<Vec<u8>>,
        limit: u16,
        options: AcquireOptions,
        call: Call,
        now_ns: i64,
    ) -> Result<RequestKey, Error> {
        let mut request = Request::new(OP_ACQUIRE, Some(call), now_ns, self.stalled_ns);
        (request.keys, request.shown_keys) = wire_set(keys, &self.settings.key_prefix)?;
        (request.lease_ms, request.wait_ms, request.auto_extend) =
            options.over(self.settings.defaults);
        self.check_open()?;
        request.id = self.take_id();
        let (id, wait_ms, lease_ms) = (request.id, request.wait_ms, request.lease_ms);
        request.limit = limit;
        (request.op, request.frame) = match &*request.keys {
            [key] if limit == EXCLUSIVE => {
                (OP_ACQUIRE, frames::acquire(id, wait_ms, lease_ms, key))
            }
            [key] => (
                OP_ACQUIRE_LIMITED,
                frames::acquire_limited(id, wait_ms, lease_ms, limit, key),
            ),
            keys => (
                OP_ACQUIRE_SET,
                frames::acquire_set(id, wait_ms, lease_ms, keys),
            ),
        };
        let key = self.requests.insert(request);
        self.set_wait_timeout(key);
        self.issue(key, now_ns);
        Ok(key)
    }

    fn set_wait_timeout(&mut self, key: RequestKey) {
        let request = &self.requests[key];
        if request.wait_ms == WAIT_MS_TRY {
            self.set_reply_timeout(key);
            return;
        }
        let request = &mut self.requests[key];
        if request.wait_ms != WAIT_MS_FOREVER {
            request.timeout_at_ns = request.called_ns + i64::from(request.wait_ms) * NS_PER_MS;
        }
        // A backlog is normal for a semaphore.
        if matches!(request.limit, EXCLUSIVE | HOLDER_LIMIT_SHARED) {
            request.warn_ns = request.called_ns + i64::from(CLIENT_WAIT_WARNING_MS) * NS_PER_MS;
        }
        let due_ns = request.timeout_at_ns.min(request.warn_ns);
        self.deadlines
            .set(&mut request.alarm, Owner::Request(key), due_ns);
    }

    pub(super) fn reply_timeout_ns(&self) -> i64 {
        i64::from(self.settings.reply_timeout_ms) * NS_PER_MS
    }

    fn set_reply_timeout(&mut self, key: RequestKey) {
        let timeout_at_ns = self.requests[key].called_ns + self.reply_timeout_ns();
        self.set_timeout_at(key, timeout_at_ns);
    }

    pub(super) fn set_timeout_at(&mut self, key: RequestKey, timeout_at_ns: i64) {
        let request = &mut self.requests[key];
        request.timeout_at_ns = timeout_at_ns;
        self.deadlines
            .set(&mut request.alarm, Owner::Request(key), timeout_at_ns);
    }

    /// Takes over a ticket that another client handed over.
    fn adopt(
        &mut self,
        reference: &str,
        options: AcquireOptions,
        call: Call,
        now_ns: i64,
    ) -> Result<RequestKey, Error> {
        let (token, wire_key) = parse_reference(reference)?;
        let mut request = Request::new(OP_EXTEND, Some(call), now_ns, self.stalled_ns);
        request.purpose = Purpose::Adopting;
        request.token = token;
        (request.lease_ms, _, request.auto_extend) = options.over(self.settings.defaults);
        self.check_open()?;
        request.id = self.take_id();
        request.frame = frames::extend(request.id, token, request.lease_ms, &wire_key);
        request.keys = Arc::new([wire_key]);
        request.shown_keys = request.keys.clone();
        let key = self.requests.insert(request);
        self.set_reply_timeout(key);
        self.issue(key, now_ns);
        Ok(key)
    }

    /// Asks who holds a key.
    fn inspect(&mut self, key: Vec<u8>, call: Call, now_ns: i64) -> Result<RequestKey, Error> {
        let mut request = Request::new(OP_INSPECT, Some(call), now_ns, self.stalled_ns);
        (request.keys, request.shown_keys) = wire_set(vec![key], &self.settings.key_prefix)?;
        self.check_open()?;
        request.id = self.take_id();
        request.frame = frames::inspect(request.id, &request.keys[0]);
        let key = self.requests.insert(request);
        self.set_reply_timeout(key);
        self.issue(key, now_ns);
        Ok(key)
    }

    /// Checks that the server responds.
    fn ping(&mut self, call: Call, now_ns: i64) -> Result<RequestKey, Error> {
        self.check_open()?;
        let mut request = Request::new(OP_PING, Some(call), now_ns, self.stalled_ns);
        request.id = self.take_id();
        request.frame = frames::ping(request.id);
        let key = self.requests.insert(request);
        self.set_reply_timeout(key);
        self.issue(key, now_ns);
        Ok(key)
    }

    fn check_open(&self) -> Result<(), Error> {
        self.closed.clone().map_or(Ok(()), Err)
    }

    /// Sets the request's alarm to fire `overrun_ns` nanoseconds after the request's deadline.
    pub(super) fn schedule_wait_deadline(&mut self, key: RequestKey, overrun_ns: i64) {
        let due_ns = self
            .with_stalls(key, self.requests[key].timeout_at_ns)
            .saturating_add(overrun_ns);
        self.deadlines
            .set(&mut self.requests[key].alarm, Owner::Request(key), due_ns);
    }
}
