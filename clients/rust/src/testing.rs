//! Fake clients and tickets for testing programs that use this crate.

use crate::blocking;
use crate::call::ClientGuard;
use crate::client::Client;
use crate::core::arguments::{AcquireOptions, quoted};
use crate::core::effects::Value;
use crate::core::labels::make_label;
use crate::core::requests::{NS_PER_MS, Request, RequestKey};
use crate::core::{Core, Settings};
use crate::driver::Driver;
use crate::errors::{Error, Kind, LostReason};
use crate::holders::{Holder, Inspection};
use crate::ticket::Ticket;
use crate::transport::Transport;
use crate::wire::constants_gen::{
    HOLDER_LIMIT_SHARED, INSPECT_HOLDERS_MAX, OP_EXTEND, OP_INSPECT, OP_RELEASE, WAIT_MS_TRY,
};
use crate::wire::replies::HolderEntry;
use std::collections::HashMap;
use std::sync::Arc;

/// How long every lease lasts at least, because a fake has no timer to renew one.
const LEASE_MS: u32 = 86_400_000;

/// As large as a real token, so that a type that is too narrow fails in tests.
const FIRST_TOKEN: u64 = 1_800_000_000_000_000_001;

/// Creates a fake ticket for tests that mock the client. It needs no client or server.
///
/// Returns the ticket and a function that marks it as lost, as if an operator had released it. The
/// ticket's keys are sorted. It stays held until you release it, hand it over or call that
/// function. Releasing or handing over a held fake ticket always succeeds.
///
/// ```
/// let (ticket, lose) = ticketing::fake_ticket(7, ["k"]);
/// assert_eq!((ticket.key(), ticket.token()), (&b"k"[..], 7));
/// lose();
/// assert!(ticket.is_lost());
/// ```
///
/// # Panics
///
/// Panics if a real client would reject the keys.
pub fn fake_ticket<K: Into<Vec<u8>>>(
    token: u64,
    keys: impl IntoIterator<Item = K>,
) -> (Ticket, impl Fn()) {
    let fake = FakeClient::starting_at(token);
    let ticket = blocking::wait(fake.client.acquire_set(keys).into_future())
        .expect("the keys must be valid");
    let key = ticket.key().to_vec();
    let lose = move || fake.lose(&key);
    (ticket, lose)
}

/// Provides a fake [`Client`] for tests. No server or runtime is required.
///
/// Locks are local to each fake, and acquire calls never wait. A call that would have to wait
/// fails immediately, with [`Kind::Held`] if the wait timeout is 0 and [`Kind::Timeout`] otherwise.
/// Tokens start at 1800000000000000001, as large as real ones, and the client's name is `fake`. A
/// ticket reports the lease that its call asked for, but lasts at least a day. As with a real client,
/// `close` waits a second for the release of held tickets, and then warns.
#[derive(Clone, Debug)]
pub struct FakeClient {
    client: Client,
}

impl FakeClient {
    /// Creates a fake client with no keys held.
    #[must_use]
    pub fn new() -> Self {
        Self::starting_at(FIRST_TOKEN)
    }

    fn starting_at(next_token: u64) -> Self {
        let label = make_label("fake");
        let server = FakeServer {
            holders: HashMap::new(),
            next_token,
            label: label.clone(),
        };
        let settings = Settings {
            endpoints: Vec::new(),
            is_url_unset: false,
            client_id: 0,
            has_random_id: false,
            seed: [0; 16],
            label,
            secret: Vec::new(),
            secret_source: String::new(),
            fingerprint: None,
            key_prefix: Vec::new(),
            defaults: AcquireOptions::default(),
            connect_for_ms: 0,
            reply_timeout_ms: 1,
            release_on_close: None,
            observed: false,
        };
        let driver = Driver::new(None, Core::new(settings), Transport::default(), None);
        driver.enter(|inner, _| {
            inner.core.pretend_ready();
            inner.fake_server = Some(server);
        });
        Self {
            client: Client::new(Arc::new(ClientGuard { driver })),
        }
    }

    /// Returns the client to pass to the code under test.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns a blocking interface to the same fake client.
    #[must_use]
    pub fn blocking(&self) -> blocking::Client {
        blocking::Client::without_thread(self.client())
    }

    /// Revokes every ticket that holds `key`, as if an operator had released it. Does nothing if
    /// the key is free.
    pub fn lose(&self, key: impl AsRef<[u8]>) {
        self.client.guard().driver.enter(|inner, now_ns| {
            let Some(server) = &mut inner.fake_server else {
                return;
            };
            for FakeHolder { token, .. } in server.holders_of(key.as_ref()).to_vec() {
                server.free(token);
                inner
                    .core
                    .ticket_dropped(token, LostReason::Operator, now_ns);
            }
        });
    }
}

impl Default for FakeClient {
    fn default() -> Self {
        Self::new()
    }
}

/// An in-process fake server that answers every request immediately.
pub(crate) struct FakeServer {
    /// The holders of each held key, oldest first.
    holders: HashMap<Vec<u8>, Vec<FakeHolder>>,
    next_token: u64,
    label: String,
}

#[derive(Clone, Copy)]
struct FakeHolder {
    token: u64,
    limit: u16,
    ends_ns: i64,
}

impl FakeServer {
    pub(crate) fn answer_all(&mut self, core: &mut Core, now_ns: i64) {
        core.append_output(&mut Vec::new(), now_ns);
        for request in core.in_order() {
            core.remove_pending(core.requests[request].id);
            self.answer(core, request, now_ns);
        }
        core.finish_close_if_drained(now_ns);
    }

    fn answer(&mut self, core: &mut Core, handle: RequestKey, now_ns: i64) {
        let request = &core.requests[handle];
        let lasts_ms = request.lease_ms.max(LEASE_MS);
        let ends_ns = now_ns + i64::from(lasts_ms) * NS_PER_MS;
        match (request.op, request.ticket) {
            _ if request.is_acquire() && !self.has_room_for(request) => {
                let kind = if request.wait_ms == WAIT_MS_TRY {
                    Kind::Held
                } else {
                    Kind::Timeout
                };
                core.fail(
                    handle,
                    Error::not_granted(kind, format!("{} is held", quoted(&request.keys))),
                );
            }
            _ if request.is_acquire() => {
                let holder = FakeHolder {
                    token: self.next_token,
                    limit: request.limit,
                    ends_ns,
                };
                for key in request.keys.iter() {
                    self.holders.entry(key.clone()).or_default().push(holder);
                }
                // Unlike a grant, an adoption can last longer than the request's lease.
                core.requests[handle].token = holder.token;
                core.adopted(handle, lasts_ms, now_ns);
                self.next_token = self.next_token.wrapping_add(1);
            }
            (OP_RELEASE, Some(ticket)) => {
                self.free(core.tickets[ticket].token);
                core.on_release_reply(handle, true, now_ns);
            }
            (OP_EXTEND, Some(ticket)) => {
                self.extend(core.tickets[ticket].token, ends_ns);
                core.on_extended(handle, lasts_ms, now_ns);
            }
            (OP_EXTEND, None)
                if self
                    .holders_of(&request.keys[0])
                    .iter()
                    .any(|held| held.token == request.token) =>
            {
                self.extend(request.token, ends_ns);
                core.adopted(handle, lasts_ms, now_ns);
            }
            (OP_EXTEND, None) => core.fail(
                handle,
                Error::new(Kind::NotHeld, "no ticket has this reference"),
            ),
            (OP_INSPECT, _) => {
                let inspection = self.inspect(&request.keys[0], now_ns);
                core.settle(handle, Ok(Value::Inspection(Box::new(inspection))));
            }
            _ => core.settle(handle, Ok(Value::Nothing)),
        }
    }

    fn holders_of(&self, key: &[u8]) -> &[FakeHolder] {
        self.holders.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the request's limit and every holder's limit allow one more holder.
    fn has_room_for(&self, request: &Request) -> bool {
        request
            .keys
            .iter()
            .map(|key| self.holders_of(key))
            .all(|holders| {
                let mut limits = holders
                    .iter()
                    .map(|holder| holder.limit)
                    .chain([request.limit]);
                limits
                    .all(|limit| limit == HOLDER_LIMIT_SHARED || holders.len() < usize::from(limit))
            })
    }

    fn inspect(&self, key: &[u8], now_ns: i64) -> Inspection {
        let holders = self.holders_of(key);
        let listed = holders.iter().take(INSPECT_HOLDERS_MAX).map(
            |&FakeHolder {
                 token,
                 limit,
                 ends_ns,
             }| {
                let remaining_ms = u32::try_from((ends_ns - now_ns) / NS_PER_MS).unwrap_or(0);
                Holder::new(&HolderEntry {
                    token,
                    limit,
                    remaining_ms,
                    label: &self.label,
                })
            },
        );
        Inspection {
            holders: listed.collect(),
            holder_count: holders.len(),
            ..Inspection::default()
        }
    }

    fn extend(&mut self, token: u64, ends_ns: i64) {
        for holder in self
            .holders
            .values_mut()
            .flatten()
            .filter(|holder| holder.token == token)
        {
            holder.ends_ns = holder.ends_ns.max(ends_ns);
        }
    }

    fn free(&mut self, token: u64) {
        self.holders.retain(|_, holders| {
            holders.retain(|holder| holder.token != token);
            !holders.is_empty()
        });
    }
}
