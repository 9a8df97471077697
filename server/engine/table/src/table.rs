//! The lock table's state, and the basic operations on its links and tickets.

use std::sync::Mutex;

use ahash::{HashMap, HashMapExt};

use crate::constants_gen::{DROP_LEASE_OVER, DROP_OTHER_CLIENT};
use crate::contention::Contention;
use crate::counts::{Counts, End, Event, Hold};
use crate::deadlines::{Deadlines, NEVER};
use crate::keys::{KeyRefs, Keys};
use crate::queues::{Line, Queue, TableLink, Waiter, WaitersByRequest};
use crate::sharing::Sharing;
use crate::slab::{NONE, Slab};
use crate::spare::BufferPool;
use crate::stuck::Watch;
use crate::tickets::Tickets;
use crate::wire;

/// One millisecond, in nanoseconds.
pub const MS: u64 = 1_000_000;
/// The latest version of the table's rules. A change to a released rule needs a new version,
/// because old logs must replay as before.
pub const TABLE_VERSION: u8 = 2;
/// The table version that adds limits, inspect requests, labels and key prefixes.
pub const SHARING_VERSION: u8 = 2;

/// The server's limits, in the order of the image: `connections`, `waiters_per_key`, `waiters`,
/// `held_keys`, `unsent_bytes`, `max_lease_ms`, `keepalive_s`, `reattach_grace_ms` and
/// `restart_grace_ms`. The table only stores those that have no method here.
#[derive(Clone, Copy, PartialEq)]
pub struct Limits(pub [u64; 9]);

impl Limits {
    pub fn waiters_per_key(&self) -> u64 {
        self.0[1]
    }

    pub fn waiters(&self) -> u64 {
        self.0[2]
    }

    /// The limit on `Table::held_keys`. Only new requests are checked, so a grant to a waiter may
    /// exceed it.
    pub fn held_keys(&self) -> u64 {
        self.0[3]
    }

    pub fn max_lease_ms(&self) -> u64 {
        self.0[5]
    }

    /// How long a detached waiter keeps its place.
    pub fn reattach_grace_ms(&self) -> u64 {
        self.0[7]
    }

    /// How long a new table pauses grants, so that leases from before a restart can expire.
    pub fn restart_grace_ms(&self) -> u64 {
        self.0[8]
    }
}

/// A granted lock.
pub struct Ticket {
    pub token: u64,
    /// The client that acquired the ticket. With `request_id`, it identifies a resend or a cancel.
    pub owner: u64,
    pub request_id: u64,
    /// The client to notify if the ticket is lost: the owner, or the last client to extend it.
    pub client: u64,
    /// When the lease expires, unless a failover has postponed that. Use `Table::lease_end`.
    pub deadline_ns: u64,
    /// When the ticket was granted, or last granted again to a resent request.
    pub began_ns: u64,
    pub keys: KeyRefs,
}

impl Ticket {
    /// Return what an event says about this ticket.
    #[inline(always)]
    pub fn reported(&self, now: u64) -> Hold {
        Hold {
            token: self.token,
            client: self.client,
            held_ns: now.saturating_sub(self.began_ns),
        }
    }
}

/// The lock table. The crate's documentation states its guarantees and its layout.
pub struct Table {
    pub keys: Keys,
    pub tickets: Tickets,
    /// One queue for each key that has waiters.
    pub queues: Slab<Queue>,
    pub waiters: Slab<Waiter>,
    /// All waiters, in arrival order.
    pub line: Line,
    /// All waiters, by client id and request id.
    pub waiting: WaitersByRequest,
    pub sharing: Sharing,
    /// The open connections, and the closed ones that still have waiters or are in `dirty`.
    pub links: Slab<TableLink>,
    /// The links of this term's open connections, by connection number.
    pub connections: HashMap<u64, u32>,
    /// The link of each client's current connection, by client id. It gets the `dropped` frames.
    pub clients: HashMap<u64, u32>,
    /// The connections to check the next time replies are collected. Each one either has pending
    /// replies or has been used since the last check.
    pub dirty: Vec<u32>,
    /// A (connection number, error frame) pair for each connection that sent an invalid request.
    /// The caller drains this list, and closes those connections.
    pub refused: Vec<(u64, Vec<u8>)>,
    pub counts: Counts,
    pub limits: Limits,
    /// Whether further sets may wait. Only memory mode may clear this: no log or image records it.
    pub admits_waiting_sets: bool,
    /// Whether `configure` or `begin_term` has run. Only the first call starts a restart grace.
    pub is_configured: bool,
    /// The version of the rules and of the image. It never falls.
    pub version: u8,
    /// The Raft term of the last `begin_term`. It stays 0 in memory mode.
    pub term: u64,
    /// The base of the metric of grants, which is `last_token + 1 - first_token`. It rises when
    /// tokens are skipped, and isn't part of the image.
    pub first_token: u64,
    /// Lower tokens are from before the table's data was created. 0 if that is unknown. It is used
    /// only for a warning, so it isn't part of the image.
    pub oldest_token: u64,
    /// The highest token that has been issued or skipped. It never falls.
    pub last_token: u64,
    /// The sequence number (`Waiter::joined`) of the next new waiter.
    pub next_join: u64,
    /// The number of keys, summed over all tickets. A shared key counts once for each holder.
    pub held_keys: usize,
    /// The number of waiters for more than one key.
    pub waiting_sets: usize,
    /// The number of keys, summed over those waiters.
    pub waiting_set_keys: usize,
    /// The number of waiters that have a timeout.
    pub timed_waiters: usize,
    /// The number of attached waiters. With `held_back` and `detached`, it adds up to
    /// `waiters.len()`. `Waiter` explains the three states.
    pub attached: usize,
    pub held_back: usize,
    pub detached: usize,
    /// The tickets, by `deadline_ns`.
    pub leases: Deadlines,
    /// The waiters that have a timeout, by `wait_end_ns`.
    pub waits: Deadlines,
    /// The detached waiters, by `grace_end_ns`.
    pub graces: Deadlines,
    /// When the pause of grants ends. No ticket is created while this is set, because after a
    /// restart or a restore, clients may hold leases that the table doesn't know about.
    pub pause_end: Option<u64>,
    /// When this term's failover grace ends. Until then, no lease expires, and waiters of earlier
    /// terms keep their priority.
    pub failover_grace_end: u64,
    /// Whether a scan must start at `failover_grace_end`, to detach the waiters that are still held
    /// back.
    pub holds_back: bool,
    /// The waiter scan (see `expiry`) stops before this sequence number. 0 if no scan is running.
    pub scan_end: u64,
    /// Whether another scan must follow, because visited waiters may have been affected since.
    pub looks_again: bool,
    /// The next waiter that the scan visits, or `NONE` if it has run out of them or isn't running.
    pub scan_next: u32,
    /// Whether this turn's budget left expired tickets in the table. If so, each command first
    /// removes those that concern it.
    pub has_overdue_leases: bool,
    /// The work done in this turn, roughly in keys processed. It decides what is left for later
    /// turns, so all replicas must count alike.
    pub work: usize,
    /// The number of commands in this turn.
    pub requests: usize,
    /// The age above which a ticket counts as slow, or `NEVER`. It isn't part of the image.
    pub(crate) slow_hold_ns: u64,
    /// What finds the stuck tickets. It isn't part of the image.
    pub(crate) watch: Watch,
    /// The waiting on each contended key. It isn't part of the image.
    pub(crate) contention: Contention,
    pub(crate) spare: BufferPool,
    /// A lower bound on the tokens in each chunk of `tickets`. Only `oldest_began_ns` uses it.
    pub(crate) token_floors: Mutex<Vec<u64>>,
}

impl Table {
    /// Create an empty table. No token above `last_token` may have been issued before.
    pub fn new(last_token: u64, limits: Limits) -> Self {
        Table {
            keys: Keys::new(),
            tickets: Tickets::new(),
            queues: Slab::new(),
            waiters: Slab::new(),
            line: Line::new(),
            waiting: WaitersByRequest::new(),
            sharing: Sharing::new(),
            links: Slab::new(),
            connections: HashMap::new(),
            clients: HashMap::new(),
            dirty: Vec::new(),
            refused: Vec::new(),
            counts: Counts::default(),
            limits,
            admits_waiting_sets: true,
            is_configured: false,
            version: 1,
            term: 0,
            first_token: last_token.wrapping_add(1),
            oldest_token: last_token.wrapping_add(1),
            last_token,
            next_join: 1,
            held_keys: 0,
            waiting_sets: 0,
            waiting_set_keys: 0,
            timed_waiters: 0,
            attached: 0,
            held_back: 0,
            detached: 0,
            leases: Deadlines::new(),
            waits: Deadlines::new(),
            graces: Deadlines::new(),
            pause_end: None,
            failover_grace_end: 0,
            holds_back: false,
            scan_end: 0,
            looks_again: false,
            scan_next: NONE,
            has_overdue_leases: false,
            work: 0,
            requests: 0,
            slow_hold_ns: NEVER,
            watch: Watch::default(),
            contention: Contention::new(),
            spare: BufferPool::default(),
            token_floors: Mutex::default(),
        }
    }

    // Links

    /// Mark a connection as dirty, so that it isn't removed before its replies are collected.
    pub fn mark_dirty(&mut self, link: u32) {
        let connection = &mut self.links[link];
        if !connection.is_dirty {
            connection.is_dirty = true;
            self.dirty.push(link);
            self.spare.lend_replies(&mut connection.out);
        }
    }

    /// Remove a connection if it is no longer referenced.
    #[inline(always)]
    pub fn free_link_if_unused(&mut self, number: u32) {
        let link = &self.links[number];
        if !link.is_dirty && !link.is_connected && !link.is_current && link.waiters == 0 {
            self.links.remove(number);
        }
    }

    /// Pass the pending replies to `put`, in the form that a replica's checksum covers. Each
    /// connection's replies follow its number (8 bytes) and their total length (4 bytes).
    pub fn effects(&self, mut put: impl FnMut(&[u8])) {
        for &number in &self.dirty {
            let link = &self.links[number];
            if link.out.is_empty() {
                continue;
            }
            put(&link.number.to_be_bytes());
            put(&(link.out.len() as u32).to_be_bytes());
            put(&link.out);
        }
    }

    /// Discard all pending replies, and remove connections that are no longer referenced.
    pub fn forget_replies(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for number in dirty.drain(..) {
            let link = &mut self.links[number];
            link.is_dirty = false;
            self.spare.clear_replies(&mut link.out);
            self.free_link_if_unused(number);
        }
        self.dirty = dirty;
    }

    /// Add a waiter to a link's list, and count it as attached.
    pub(crate) fn add_to_link(&mut self, number: u32, link: u32) {
        let connection = &mut self.links[link];
        let first = std::mem::replace(&mut connection.first_waiter, number);
        connection.waiters += 1;
        if first != NONE {
            self.waiters[first].previous_of_link = number;
        }
        let waiter = &mut self.waiters[number];
        waiter.link = link;
        waiter.previous_of_link = NONE;
        waiter.next_of_link = first;
        self.attached += 1;
    }

    /// Take a waiter from its link's list. This may free the link.
    #[inline(always)]
    pub(crate) fn remove_from_link(&mut self, number: u32) {
        let waiter = &mut self.waiters[number];
        let link = waiter.link;
        let before = waiter.previous_of_link;
        let next = waiter.next_of_link;
        waiter.link = NONE;
        let connection = &mut self.links[link];
        if before == NONE {
            connection.first_waiter = next;
        } else {
            self.waiters[before].next_of_link = next;
        }
        if next != NONE {
            self.waiters[next].previous_of_link = before;
        }
        connection.waiters -= 1;
        if connection.term == self.term {
            self.attached -= 1;
        } else {
            self.held_back -= 1;
        }
        self.free_link_if_unused(link);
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
    pub(crate) fn ticket_with_token(&self, cell: u32, token: u64) -> u32 {
        let oldest = self.holder(cell);
        if oldest == NONE || self.tickets[oldest].token == token {
            return oldest;
        }
        self.holders_with(oldest)
            .map_or(NONE, |holders| holders.tickets.get(token))
    }

    /// Return the ticket that this request got for the key in `cell`, or `NONE`.
    #[inline(always)]
    pub(crate) fn ticket_of_request(&self, cell: u32, client: u64, request_id: u64) -> u32 {
        let oldest = self.holder(cell);
        match self.tickets.get(oldest) {
            Some(ticket) if ticket.owner == client && ticket.request_id == request_id => oldest,
            Some(Ticket {
                keys: KeyRefs::Shared { .. },
                ..
            }) => self.shared_ticket_of(cell, client, request_id),
            _ => NONE,
        }
    }

    /// Return when a ticket expires. No lease ends during a failover grace, because its holder may
    /// have had no leader to extend it with.
    pub fn lease_end(&self, ticket: u32) -> u64 {
        self.tickets[ticket].deadline_ns.max(self.leases.floor_ns)
    }

    /// Create a ticket for the given keys, which must have room for it, and return its token.
    #[inline(always)]
    pub fn hold(
        &mut self,
        keys: KeyRefs,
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
        let token = ticket.token;
        let deadline_ns = ticket.deadline_ns;
        let keys = ticket.keys.clone();
        self.held_keys += keys.cells().len();
        self.counts.tickets_by_client.add(ticket.client, 1);
        let number = self.tickets.add(ticket);
        match keys {
            KeyRefs::One(cell) => self.keys[cell].ticket = number,
            KeyRefs::Shared { cell, limit, .. } => self.add_holder(number, cell, limit),
            KeyRefs::Several(cells) => cells
                .iter()
                .for_each(|&cell| self.keys[cell].ticket = number),
        }
        self.leases.add(deadline_ns, token, number);
    }

    /// Move a ticket's deadline. Its earlier entry in `leases` becomes stale.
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
            KeyRefs::Shared { .. } => self.remove_holder(number, &ticket),
            _ => cells.iter().for_each(|&cell| self.keys[cell].ticket = NONE),
        }
        self.counts.ended[reason as usize] += 1;
        self.counts.tickets_by_client.add(ticket.client, -1);
        self.counts.hold.add(now.saturating_sub(ticket.began_ns));
        self.ticket_ended(&ticket, reason, now);
        ticket
    }

    /// Release a ticket at a client's request. The ticket's keys, along with those in `freed`, are
    /// then offered to the next waiters.
    pub fn end_by(&mut self, link: u32, number: u32, now: u64, freed: Vec<u32>) {
        let is_own_ticket = self.tickets[number].client == self.links[link].client;
        let reason = if is_own_ticket {
            End::Released
        } else {
            End::OtherClient
        };
        let ticket = self.end(number, reason, now);
        if !is_own_ticket {
            self.send_dropped(&ticket, DROP_OTHER_CLIENT);
        }
        if freed.is_empty() {
            self.hand_on(ticket.keys.cells(), now);
        } else {
            self.hand_on(&[ticket.keys.cells(), &freed].concat(), now);
        }
    }

    /// End an expired ticket, notify its client, and hand its keys on.
    pub fn lease_over(&mut self, number: u32, now: u64) {
        self.report_ticket("lease_over", number, now);
        let ticket = self.end(number, End::LeaseOver, now);
        self.send_dropped(&ticket, DROP_LEASE_OVER);
        self.hand_on(ticket.keys.cells(), now);
    }

    /// Notify a client that it has lost a ticket.
    pub fn send_dropped(&mut self, ticket: &Ticket, reason: u8) {
        if let Some(&link) = self.clients.get(&ticket.client) {
            self.mark_dirty(link);
            wire::reply(
                &mut self.links[link].out,
                wire::DROPPED,
                ticket.token,
                &[reason],
            );
        }
    }

    /// Record the log event `name` for a ticket that is about to be taken from its client.
    pub fn report_ticket(&mut self, name: &'static str, number: u32, now: u64) {
        let ticket = &self.tickets[number];
        let keys = &self.keys;
        self.counts.report(|| {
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
