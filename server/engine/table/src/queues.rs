//! Connections (`Link`), waiters and per-key queues.

use ahash::RandomState;

use crate::counts::Op;
use crate::index::Index;
use crate::keys::Names;
use crate::ordered::Ordered;
use crate::slab::{Slab, NONE};

/// A sentinel value for `Link::term`. It marks a connection that closed in the current term but
/// still has waiters.
pub const ENDED: u64 = u64::MAX;

/// The number of waiters that fit into the index of `Requests` before it is split.
const INDEX_ROOM: usize = 1792;

/// A connection, as the lock table sees it.
pub struct Link {
    pub term: u64,
    pub number: u64,
    pub client: u64,
    /// Whether closing the connection removes its waiters. If false, they stay queued so that the
    /// client can reconnect.
    pub leaves: bool,
    /// Whether the connection has sent an invalid request. If so, its later requests are ignored.
    pub is_broken: bool,
    /// Whether `Table::connections` contains this link.
    pub is_connected: bool,
    /// Whether `Table::clients` contains this link.
    pub is_its_clients: bool,
    /// Whether the link is in `Table::dirty`. A dirty link is not freed until its pending replies
    /// have been collected.
    pub is_dirty: bool,
    /// The length and head of this connection's waiter list, which is linked through
    /// `Waiter::next_of_link`.
    pub waiters: usize,
    pub first_waiter: u32,
    pub out: Vec<u8>,
    /// The label followed by the prefix.
    label_and_prefix: Box<[u8]>,
    label_bytes: u8,
}

impl Link {
    pub fn new(term: u64, number: u64, client: u64, leaves: bool) -> Self {
        Link {
            term,
            number,
            client,
            leaves,
            is_broken: false,
            is_connected: false,
            is_its_clients: false,
            is_dirty: false,
            waiters: 0,
            first_waiter: NONE,
            out: Vec::new(),
            label_and_prefix: Box::default(),
            label_bytes: 0,
        }
    }

    pub fn set_label_and_prefix(&mut self, label: &[u8], prefix: &[u8]) {
        self.label_and_prefix = [label, prefix].concat().into();
        self.label_bytes = label.len() as u8;
    }

    /// The label that inspect requests show for the client's tickets.
    pub fn label(&self) -> &[u8] {
        &self.label_and_prefix[..self.label_bytes.into()]
    }

    /// The bytes that every key of this connection's requests must begin with.
    pub fn prefix(&self) -> &[u8] {
        &self.label_and_prefix[self.label_bytes.into()..]
    }
}

/// A pending acquire request. It has a place in the queue for each key that it requested.
///
/// A waiter is "detached" if it has no connection, and "held back" if its connection belongs to an
/// earlier term. A held-back waiter blocks the waiters behind it, but can't acquire its keys until
/// its client reconnects.
pub struct Waiter {
    pub client: u64,
    pub request_id: u64,
    pub keys: Names,
    pub joined: u64,
    pub link: u32,
    pub lease_ms: u32,
    pub arrived_ns: u64,
    pub wait_end_ns: Option<u64>,
    pub grace_end_ns: Option<u64>,
    /// The previous and next entries in the list of all waiters.
    pub before: u32,
    pub after: u32,
    pub before_of_link: u32,
    pub next_of_link: u32,
    /// The next waiter with the same client and request id.
    pub next_of_request: u32,
}

impl Waiter {
    pub fn new(client: u64, request_id: u64, keys: Names, joined: u64) -> Self {
        Waiter {
            client,
            request_id,
            keys,
            joined,
            link: NONE,
            lease_ms: 0,
            arrived_ns: 0,
            wait_end_ns: None,
            grace_end_ns: None,
            before: NONE,
            after: NONE,
            before_of_link: NONE,
            next_of_link: NONE,
            next_of_request: NONE,
        }
    }

    pub fn is_of_set(&self) -> bool {
        self.keys.cells().len() > 1
    }

    /// The type of request that created this waiter.
    pub fn op(&self) -> Op {
        match self.keys {
            Names::One(_) => Op::Acquire,
            Names::Shared { .. } => Op::AcquireLimited,
            Names::Several(_) => Op::AcquireSet,
        }
    }
}

/// A linked list of all waiters, in arrival order.
pub struct Line {
    pub first: u32,
    pub last: u32,
}

impl Line {
    pub fn new() -> Self {
        Line {
            first: NONE,
            last: NONE,
        }
    }

    pub fn add(&mut self, waiters: &mut Slab<Waiter>, number: u32) {
        waiters[number].before = self.last;
        if self.last == NONE {
            self.first = number;
        } else {
            waiters[self.last].after = number;
        }
        self.last = number;
    }

    pub fn remove(&mut self, waiters: &mut Slab<Waiter>, number: u32) {
        let (before, after) = (waiters[number].before, waiters[number].after);
        if before == NONE {
            self.first = after;
        } else {
            waiters[before].after = after;
        }
        if after == NONE {
            self.last = before;
        } else {
            waiters[after].before = before;
        }
    }
}

/// A client id and a request id.
type Owner = (u64, u64);

/// Finds waiters by client id and request id. Waiters that share both ids are linked through
/// `Waiter::next_of_request`.
pub struct Requests {
    firsts: Index<(Owner, u32)>,
    hasher: RandomState,
}

impl Requests {
    pub fn new() -> Self {
        Requests {
            firsts: Index::new(INDEX_ROOM),
            hasher: RandomState::new(),
        }
    }

    pub fn first(&self, owner: Owner) -> Option<u32> {
        self.firsts
            .find(self.hasher.hash_one(owner), |it| it.0 == owner)
            .map(|it| it.1)
    }

    #[inline(always)]
    pub fn add(&mut self, waiters: &mut Slab<Waiter>, number: u32) {
        let waiter = &mut waiters[number];
        let owner = (waiter.client, waiter.request_id);
        let hash = self.hasher.hash_one(owner);
        match self.firsts.find_mut(hash, |it| it.0 == owner) {
            Some((_, first)) => waiter.next_of_request = std::mem::replace(first, number),
            None => self
                .firsts
                .add(hash, (owner, number), |it| self.hasher.hash_one(it.0)),
        }
    }

    #[inline(always)]
    pub fn remove(&mut self, waiters: &mut Slab<Waiter>, number: u32) {
        let waiter = &waiters[number];
        let (owner, next) = ((waiter.client, waiter.request_id), waiter.next_of_request);
        let hash = self.hasher.hash_one(owner);
        if next == NONE
            && self
                .firsts
                .remove(hash, |it| it.1 == number, |it| self.hasher.hash_one(it.0))
        {
            return;
        }
        let (_, first) = self
            .firsts
            .find_mut(hash, |it| it.0 == owner)
            .expect("a waiter has no request");
        if *first == number {
            *first = next;
        } else {
            let mut before = *first;
            while waiters[before].next_of_request != number {
                before = waiters[before].next_of_request;
            }
            waiters[before].next_of_request = next;
        }
    }
}

/// The queue of waiters for a key. After a failover, waiters still count as attached even if their
/// clients have not reconnected yet.
#[derive(Default)]
pub struct Queue {
    /// The attached waiters, by sequence number.
    line: Ordered,
    pub detached: usize,
}

impl Queue {
    pub fn attached(&self) -> usize {
        self.line.len()
    }

    pub fn len(&self) -> usize {
        self.attached() + self.detached
    }

    /// The first attached waiter, or `NONE`.
    pub fn first(&self) -> u32 {
        self.line.first()
    }

    /// Iterate over the attached waiters whose sequence numbers are greater than `joined`.
    pub fn attached_after(&self, joined: u64) -> impl Iterator<Item = u32> + '_ {
        self.line.after(joined)
    }

    pub(crate) fn shrink(&mut self) {
        self.line.shrink();
    }

    /// Reattach a detached waiter at its original position.
    pub fn attach(&mut self, joined: u64, waiter: u32) {
        self.detached -= 1;
        self.line.insert(joined, waiter);
    }

    /// Mark a waiter as detached. It can later be reattached at the same position.
    pub fn detach(&mut self, joined: u64) {
        self.detached += 1;
        self.line.remove(joined);
    }
}
