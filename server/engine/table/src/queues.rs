//! Connections (`TableLink`), waiters and per-key queues.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use ahash::RandomState;

use crate::counts::{Op, Wait};
use crate::index::Index;
use crate::keys::KeyRefs;
use crate::ordered::Ordered;
use crate::slab::{NONE, Slab};

/// A sentinel value for `TableLink::term`. It marks a connection that closed in the current term
/// but still has waiters.
pub const ENDED: u64 = u64::MAX;

/// The number of waiters that fit into the index of `WaitersByRequest` before it is split.
const INDEX_YOUNG_MAX: usize = 1792;

/// A connection, as the lock table sees it.
pub struct TableLink {
    /// The term in which the connection opened, or `ENDED`. If it differs from the table's term,
    /// the link's waiters are held back.
    pub term: u64,
    /// The connection number, which identifies the connection in its term's batches.
    pub number: u64,
    pub client: u64,
    /// Whether closing the connection removes its waiters instead of detaching them. This is true
    /// for protocol version 3, whose clients can't resume a wait.
    pub leaves: bool,
    /// Whether the connection has sent an invalid request. If so, its later requests are ignored.
    pub is_broken: bool,
    /// Whether `Table::connections` contains this link.
    pub is_connected: bool,
    /// Whether this is its client's current connection, the one in `Table::clients`.
    pub is_current: bool,
    /// Whether the link is in `Table::dirty`. A dirty link is not freed until its pending replies
    /// have been collected.
    pub is_dirty: bool,
    /// The length and head of this connection's waiter list, which is linked through
    /// `Waiter::next_of_link`.
    pub waiters: usize,
    pub first_waiter: u32,
    /// The encoded replies that the caller has yet to collect.
    pub out: Vec<u8>,
    /// The label followed by the prefix.
    label_and_prefix: Box<[u8]>,
    label_bytes: u8,
}

impl TableLink {
    pub fn new(term: u64, number: u64, client: u64, leaves: bool) -> Self {
        TableLink {
            term,
            number,
            client,
            leaves,
            is_broken: false,
            is_connected: false,
            is_current: false,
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

/// A pending acquire request. It has a place in the queue of each of its keys, and is in one of
/// three states:
///
/// - *Attached*: its connection is open. Only such a waiter can be granted.
/// - *Held back*: its link is from an earlier term, or is `ENDED`. It still blocks the waiters
///   behind it, so that the first client to reconnect after a failover can't overtake the others.
/// - *Detached*: it has no link. Others overtake it, and it is removed after the reattach grace.
///
/// Resending the request attaches the waiter again, at its original place.
pub struct Waiter {
    pub client: u64,
    pub request_id: u64,
    pub keys: KeyRefs,
    /// The sequence number: its position in the order of arrival across all keys, from 1.
    pub joined: u64,
    /// The link that gets the reply, or `NONE` if the waiter is detached.
    pub link: u32,
    /// The requested lease, which begins with the grant.
    pub lease_ms: u32,
    /// When the request arrived, or was last resent.
    pub arrived_ns: u64,
    /// When the request first arrived. Only reports use it, and it isn't part of the image, so a
    /// loaded table knows only `arrived_ns`.
    pub joined_ns: u64,
    /// When the wait times out, or `None` if it never does.
    pub wait_end_ns: Option<u64>,
    /// When the reattach grace ends. Only a detached waiter has one.
    pub grace_end_ns: Option<u64>,
    /// The previous and next entries in the list of all waiters.
    pub before: u32,
    pub after: u32,
    /// The previous and next entries in its link's list.
    pub previous_of_link: u32,
    pub next_of_link: u32,
    /// The next waiter with the same client and request id.
    pub next_of_request: u32,
}

impl Waiter {
    pub fn new(client: u64, request_id: u64, keys: KeyRefs, joined: u64, now: u64) -> Self {
        Waiter {
            client,
            request_id,
            keys,
            joined,
            link: NONE,
            lease_ms: 0,
            arrived_ns: now,
            joined_ns: now,
            wait_end_ns: None,
            grace_end_ns: None,
            before: NONE,
            after: NONE,
            previous_of_link: NONE,
            next_of_link: NONE,
            next_of_request: NONE,
        }
    }

    /// Return what an event says about this waiter.
    #[inline(always)]
    pub fn reported(&self, now: u64) -> Wait {
        Wait {
            client: self.client,
            waited_ns: now.saturating_sub(self.joined_ns),
        }
    }

    pub fn is_for_set(&self) -> bool {
        self.keys.cells().len() > 1
    }

    /// The type of request that created this waiter.
    pub fn op(&self) -> Op {
        match self.keys {
            KeyRefs::One(_) => Op::Acquire,
            KeyRefs::Shared { .. } => Op::AcquireLimited,
            KeyRefs::Several(_) => Op::AcquireSet,
        }
    }
}

/// A linked list of all waiters, in arrival order.
pub struct Line {
    pub first: u32,
    pub last: u32,
    /// `first_after` has skipped all waiters up to this one, which may be `NONE`. It is atomic only
    /// because queries take `&self`, and the Python binding needs a table that is `Sync`.
    last_skipped: AtomicU32,
}

impl Line {
    pub fn new() -> Self {
        Line {
            first: NONE,
            last: NONE,
            last_skipped: AtomicU32::new(NONE),
        }
    }

    /// Return the first waiter that isn't skipped. Later calls don't look at a skipped waiter
    /// again, so call `rewind` if the test changes.
    pub(crate) fn first_after(
        &self,
        waiters: &Slab<Waiter>,
        is_skipped: impl Fn(&Waiter) -> bool,
    ) -> Option<u32> {
        let skipped = waiters.get(self.last_skipped.load(Relaxed));
        let mut number = skipped.map_or(self.first, |waiter| waiter.after);
        while is_skipped(waiters.get(number)?) {
            self.last_skipped.store(number, Relaxed);
            number = waiters[number].after;
        }
        Some(number)
    }

    /// Let `first_after` begin at the front again.
    pub(crate) fn rewind(&mut self) {
        *self.last_skipped.get_mut() = NONE;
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
        let before = waiters[number].before;
        let after = waiters[number].after;
        if *self.last_skipped.get_mut() == number {
            *self.last_skipped.get_mut() = before;
        }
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

/// The start of the list of an owner's waiters.
struct Head {
    owner: Owner,
    waiter: u32,
}

/// Finds waiters by client id and request id. Waiters that share both ids are linked through
/// `Waiter::next_of_request`.
pub struct WaitersByRequest {
    heads: Index<Head>,
    hasher: RandomState,
}

impl WaitersByRequest {
    pub fn new() -> Self {
        WaitersByRequest {
            heads: Index::new(INDEX_YOUNG_MAX),
            hasher: RandomState::new(),
        }
    }

    pub fn first(&self, owner: Owner) -> Option<u32> {
        self.heads
            .find(self.hasher.hash_one(owner), |head| head.owner == owner)
            .map(|head| head.waiter)
    }

    #[inline(always)]
    pub fn add(&mut self, waiters: &mut Slab<Waiter>, number: u32) {
        let waiter = &mut waiters[number];
        let owner = (waiter.client, waiter.request_id);
        let hash = self.hasher.hash_one(owner);
        match self.heads.find_mut(hash, |head| head.owner == owner) {
            Some(head) => {
                waiter.next_of_request = head.waiter;
                head.waiter = number;
            }
            None => self.heads.add(
                hash,
                Head {
                    owner,
                    waiter: number,
                },
                |head| self.hasher.hash_one(head.owner),
            ),
        }
    }

    #[inline(always)]
    pub fn remove(&mut self, waiters: &mut Slab<Waiter>, number: u32) {
        let waiter = &waiters[number];
        let owner = (waiter.client, waiter.request_id);
        let next = waiter.next_of_request;
        let hash = self.hasher.hash_one(owner);
        if next == NONE {
            // Usually this is the owner's only waiter, so the whole list goes.
            let hash_of = |head: &Head| self.hasher.hash_one(head.owner);
            let is_removed = self
                .heads
                .remove(hash, |head| head.waiter == number, hash_of);
            if is_removed {
                return;
            }
        }
        let head = self
            .heads
            .find_mut(hash, |head| head.owner == owner)
            .expect("a waiter has no request");
        if head.waiter == number {
            head.waiter = next;
        } else {
            let mut before = head.waiter;
            while waiters[before].next_of_request != number {
                before = waiters[before].next_of_request;
            }
            waiters[before].next_of_request = next;
        }
    }
}

/// The waiters of one key. Here, "attached" includes those that are held back, because both kinds
/// block the waiters behind them.
#[derive(Default)]
pub struct Queue {
    /// The attached waiters, by sequence number.
    line: Ordered,
    /// The number of detached waiters. They need no entry, because `joined` gives their place.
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
    pub fn attached_after(&self, joined: u64) -> impl Iterator<Item = u32> {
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
