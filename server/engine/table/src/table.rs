//! The lock table's state, its connections and its tickets.
//!
//! This is the same state machine as `ticketing_server/table/python`, which explains the
//! rationale for the rules. The comments here cover only implementation details. The tests in
//! `tests/compiled_table/` check that the two implementations behave identically.

use std::sync::Mutex;

use ahash::{HashMap, HashMapExt};

use crate::constants_gen::{DROP_LEASE_OVER, DROP_OTHER_CLIENT};
use crate::counts::{Counts, End, Event};
use crate::deadlines::{Deadlines, NEVER};
use crate::keys::{Keys, Names};
use crate::queues::{Line, Link, Queue, Requests, Waiter};
use crate::sharing::Sharing;
use crate::slab::{Slab, NONE};
use crate::spare::Spare;
use crate::tickets::Tickets;
use crate::wire;

pub const MS: u64 = 1_000_000;
/// The latest version of the table's rules, as in `protocol/limits.py`.
pub const TABLE_VERSION: u8 = 2;
/// The table version that adds limits, inspect requests, labels and key prefixes.
pub const SHARING_VERSION: u8 = 2;

/// The limits, in the same order as in `protocol/limits.py`.
#[derive(Clone, Copy, PartialEq)]
pub struct Limits(pub [u64; 9]);

impl Limits {
    pub fn waiters_per_key(&self) -> u64 {
        self.0[1]
    }

    pub fn waiters(&self) -> u64 {
        self.0[2]
    }

    pub fn held_keys(&self) -> u64 {
        self.0[3]
    }

    pub fn max_lease_ms(&self) -> u64 {
        self.0[5]
    }

    pub fn reattach_grace_ms(&self) -> u64 {
        self.0[7]
    }

    pub fn restart_grace_ms(&self) -> u64 {
        self.0[8]
    }
}

pub struct Ticket {
    pub token: u64,
    /// The client and request that acquired the ticket.
    pub owner: u64,
    pub request_id: u64,
    /// The client to notify if the ticket expires or is released by someone else.
    pub client: u64,
    pub deadline_ns: u64,
    pub began_ns: u64,
    pub keys: Names,
}

pub struct Table {
    pub keys: Keys,
    pub tickets: Tickets,
    pub queues: Slab<Queue>,
    pub waiters: Slab<Waiter>,
    pub line: Line,
    pub waiting: Requests,
    pub sharing: Sharing,
    pub links: Slab<Link>,
    /// The current term's connections, keyed by connection number.
    pub connections: HashMap<u64, u32>,
    /// Each client's current connection.
    pub clients: HashMap<u64, u32>,
    /// The connections to check the next time replies are collected. Each one either has pending
    /// replies or has been used since the last check.
    pub dirty: Vec<u32>,
    /// A (connection number, error) pair for each connection that sent an invalid request.
    pub refused: Vec<(u64, Vec<u8>)>,
    pub counts: Counts,
    pub limits: Limits,
    pub is_configured: bool,
    /// The version of the rules and of the image. It never falls.
    pub version: u8,
    pub term: u64,
    pub first_token: u64,
    /// Lower tokens are from before the table's data was created. 0 if that is unknown. It is used
    /// only for a warning, so it isn't part of the image.
    pub oldest_token: u64,
    pub last_token: u64,
    pub next_join: u64,
    /// Each shared ticket counts as one held key.
    pub held_keys: usize,
    pub waiting_sets: usize,
    /// The number of waiters that have a timeout.
    pub timed_waiters: usize,
    pub attached: usize,
    pub held_back: usize,
    pub detached: usize,
    pub leases: Deadlines,
    pub waits: Deadlines,
    pub graces: Deadlines,
    pub grace_until: Option<u64>,
    pub held_until: u64,
    /// Whether the table is still waiting for clients to reconnect after a failover. When the grace
    /// period ends at `held_until`, any waiters whose clients haven't reconnected are detached.
    pub holds_back: bool,
    pub look_below: u64,
    pub looks_again: bool,
    pub next_look: u32,
    pub is_behind: bool,
    pub work: usize,
    pub requests: usize,
    /// See `report_slow_holds`. It isn't part of the image.
    pub(crate) slow_hold_ns: u64,
    pub(crate) spare: Spare,
    /// A lower bound on the tokens in each chunk of `tickets`. Only `oldest_began_ns` uses it.
    pub(crate) token_floors: Mutex<Vec<u64>>,
}

impl Table {
    pub fn new(last_token: u64, limits: Limits) -> Self {
        Table {
            keys: Keys::new(),
            tickets: Tickets::new(),
            queues: Slab::new(),
            waiters: Slab::new(),
            line: Line::new(),
            waiting: Requests::new(),
            sharing: Sharing::new(),
            links: Slab::new(),
            connections: HashMap::new(),
            clients: HashMap::new(),
            dirty: Vec::new(),
            refused: Vec::new(),
            counts: Counts::default(),
            limits,
            is_configured: false,
            version: 1,
            term: 0,
            first_token: last_token.wrapping_add(1),
            oldest_token: last_token.wrapping_add(1),
            last_token,
            next_join: 1,
            held_keys: 0,
            waiting_sets: 0,
            timed_waiters: 0,
            attached: 0,
            held_back: 0,
            detached: 0,
            leases: Deadlines::new(),
            waits: Deadlines::new(),
            graces: Deadlines::new(),
            grace_until: None,
            held_until: 0,
            holds_back: false,
            look_below: 0,
            looks_again: false,
            next_look: NONE,
            is_behind: false,
            work: 0,
            requests: 0,
            slow_hold_ns: NEVER,
            spare: Spare::default(),
            token_floors: Mutex::default(),
        }
    }

    // Links

    /// Mark a connection as dirty, so that it isn't removed before its replies are collected.
    pub fn touch(&mut self, link: u32) {
        if !self.links[link].is_dirty {
            self.links[link].is_dirty = true;
            self.dirty.push(link);
            self.spare.lend_replies(&mut self.links[link].out);
        }
    }

    /// Remove a connection if it is no longer referenced.
    pub fn settle_link(&mut self, number: u32) {
        let link = &self.links[number];
        if !link.is_dirty && !link.is_connected && !link.is_its_clients && link.waiters == 0 {
            self.links.remove(number);
        }
    }

    /// Pass the pending replies to `put`, in the form that a replica's checksum covers. Each connection's
    /// replies follow its number (8 bytes) and their total length (4 bytes).
    pub fn effects(&self, mut put: impl FnMut(&[u8])) {
        for link in self
            .dirty
            .iter()
            .map(|&link| &self.links[link])
            .filter(|link| !link.out.is_empty())
        {
            put(&link.number.to_be_bytes());
            put(&(link.out.len() as u32).to_be_bytes());
            put(&link.out);
        }
    }

    /// Discard all pending replies, and remove connections that are no longer referenced.
    pub fn forget_replies(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for link in dirty.drain(..) {
            let it = &mut self.links[link];
            it.is_dirty = false;
            self.spare.clear_replies(&mut it.out);
            self.settle_link(link);
        }
        self.dirty = dirty;
    }

    pub(crate) fn add_to_link(&mut self, number: u32, link: u32) {
        let first = self.links[link].first_waiter;
        if first != NONE {
            self.waiters[first].before_of_link = number;
        }
        let waiter = &mut self.waiters[number];
        waiter.link = link;
        waiter.before_of_link = NONE;
        waiter.next_of_link = first;
        self.links[link].first_waiter = number;
        self.links[link].waiters += 1;
        self.attached += 1;
    }

    pub(crate) fn remove_from_link(&mut self, number: u32) {
        let waiter = &mut self.waiters[number];
        let (link, before, next) = (waiter.link, waiter.before_of_link, waiter.next_of_link);
        waiter.link = NONE;
        if before == NONE {
            self.links[link].first_waiter = next;
        } else {
            self.waiters[before].next_of_link = next;
        }
        if next != NONE {
            self.waiters[next].before_of_link = before;
        }
        self.links[link].waiters -= 1;
        if self.links[link].term == self.term {
            self.attached -= 1;
        } else {
            self.held_back -= 1;
        }
        self.settle_link(link);
    }

    // Tickets

    /// Return the oldest ticket of the key in `cell`, or `NONE`. The cell may be `NONE` too.
    #[inline(always)]
    pub fn holder(&self, cell: u32) -> u32 {
        self.keys.get(cell).map_or(NONE, |cell| cell.ticket)
    }

    /// Return a key's oldest ticket, or `NONE`.
    pub fn ticket_of(&self, key: &[u8]) -> u32 {
        self.holder(self.keys.find(key))
    }

    /// Return the ticket with this token if it holds the key in `cell`, otherwise `NONE`.
    #[inline(always)]
    pub(crate) fn held(&self, cell: u32, token: u64) -> u32 {
        let oldest = self.holder(cell);
        if oldest == NONE || self.tickets[oldest].token == token {
            return oldest;
        }
        self.holders_with(oldest)
            .map_or(NONE, |holders| holders.tickets.get(token))
    }

    /// Return the ticket that this request got for the key in `cell`, or `NONE`.
    #[inline(always)]
    pub(crate) fn owned(&self, cell: u32, client: u64, request_id: u64) -> u32 {
        let oldest = self.holder(cell);
        match self.tickets.get(oldest) {
            Some(ticket) if ticket.owner == client && ticket.request_id == request_id => oldest,
            Some(Ticket {
                keys: Names::Shared { .. },
                ..
            }) => self.shared_ticket_of(cell, client, request_id),
            _ => NONE,
        }
    }

    pub fn lease_end(&self, ticket: u32) -> u64 {
        self.tickets[ticket].deadline_ns.max(self.leases.floor_ns)
    }

    /// Create a ticket for the given keys, which must have room for it, and return its token.
    #[inline(always)]
    pub fn hold(
        &mut self,
        keys: Names,
        client: u64,
        request_id: u64,
        lease_ms: u32,
        now: u64,
    ) -> u64 {
        let token = self
            .last_token
            .checked_add(1)
            .expect("all tokens have been used");
        self.last_token = token;
        let deadline_ns = now + u64::from(lease_ms) * MS;
        self.add_ticket(Ticket {
            token,
            owner: client,
            request_id,
            client,
            deadline_ns,
            began_ns: now,
            keys,
        });
        token
    }

    #[inline(always)]
    pub(crate) fn add_ticket(&mut self, ticket: Ticket) {
        let (token, deadline_ns, keys) = (ticket.token, ticket.deadline_ns, ticket.keys.clone());
        self.held_keys += keys.cells().len();
        let number = self.tickets.add(ticket);
        match keys {
            Names::One(cell) => self.keys[cell].ticket = number,
            Names::Shared { cell, limit, .. } => self.add_holder(number, cell, limit),
            Names::Several(cells) => cells
                .iter()
                .for_each(|&cell| self.keys[cell].ticket = number),
        }
        self.leases.add(deadline_ns, token, number);
    }

    pub fn set_lease_end(&mut self, number: u32, deadline_ns: u64) {
        let ticket = self.tickets.change(number, &self.keys);
        if ticket.deadline_ns != deadline_ns {
            ticket.deadline_ns = deadline_ns;
            self.leases.add(deadline_ns, ticket.token, number);
        }
    }

    /// Remove a ticket and return it. The caller must pass its keys to `hand_on`.
    #[inline(always)]
    pub fn end(&mut self, number: u32, reason: End, now: u64) -> Ticket {
        let ticket = self.tickets.remove(number, |cell| self.keys.bytes(cell));
        let cells = ticket.keys.cells();
        self.work += cells.len();
        self.held_keys -= cells.len();
        match ticket.keys {
            Names::Shared { .. } => self.remove_holder(number, &ticket),
            _ => cells.iter().for_each(|&cell| self.keys[cell].ticket = NONE),
        }
        self.counts.ended[reason as usize] += 1;
        let held_ns = now.saturating_sub(ticket.began_ns);
        self.counts.hold.add(held_ns);
        if held_ns > self.slow_hold_ns {
            self.slow_ticket_ended(&ticket, reason, now);
        }
        ticket
    }

    /// Release a ticket at a client's request. The ticket's keys, along with those in `freed`, are
    /// then offered to the next waiters.
    pub fn end_by(&mut self, link: u32, number: u32, now: u64, freed: Vec<u32>) {
        let is_its_own = self.tickets[number].client == self.links[link].client;
        let ticket = self.end(
            number,
            if is_its_own {
                End::Released
            } else {
                End::OtherClient
            },
            now,
        );
        if !is_its_own {
            self.drop_ticket(&ticket, DROP_OTHER_CLIENT);
        }
        if freed.is_empty() {
            self.hand_on(ticket.keys.cells(), now);
        } else {
            self.hand_on(&[ticket.keys.cells(), &freed].concat(), now);
        }
    }

    pub fn lease_over(&mut self, number: u32, now: u64) {
        self.tell("lease_over", number, now);
        let ticket = self.end(number, End::LeaseOver, now);
        self.drop_ticket(&ticket, DROP_LEASE_OVER);
        self.hand_on(ticket.keys.cells(), now);
    }

    /// Notify a client that it has lost a ticket.
    pub fn drop_ticket(&mut self, ticket: &Ticket, reason: u8) {
        if let Some(&link) = self.clients.get(&ticket.client) {
            self.touch(link);
            wire::reply(
                &mut self.links[link].out,
                wire::DROPPED,
                ticket.token,
                &[reason],
            );
        }
    }

    pub fn tell(&mut self, name: &'static str, number: u32, now: u64) {
        let (ticket, keys) = (&self.tickets[number], &self.keys);
        self.counts.tell(|| {
            let names = ticket
                .keys
                .cells()
                .iter()
                .map(|&cell| keys.bytes(cell).to_vec())
                .collect();
            let held_ns = now.saturating_sub(ticket.began_ns);
            Event::Ended(name, names, ticket.token, ticket.client, held_ns)
        });
    }
}
