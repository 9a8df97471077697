//! Ticketing's lock table: the state machine that Raft replicates. A server in memory mode runs the
//! same table without a log.
//!
//! Fill a [`batch::Batch`] with requests, pass it to [`table::Table::apply`], send the replies of
//! the connections in [`table::Table::dirty`], and call [`table::Table::forget_replies`]. Apply
//! another batch, even an empty one, by [`table::Table::wake_at`], so that deadlines are handled.
//!
//! # Terms
//!
//! - A *ticket* is a granted lock, on one key or on a *set* of keys. It has a fencing *token* and a
//!   *lease*, which is unrelated to Raft's leader lease.
//! - Its *limit* is how many holders it tolerates, including itself. An exclusive ticket has 1.
//!   Semaphores and readers have more, and their tickets are called *shared*.
//! - A *waiter* is a queued acquire request. [`queues::Waiter`] explains its three states.
//! - A *link* is the table's record of a connection.
//! - A *turn* is one call to `apply`, and an *image* is the serialised table in a snapshot.
//!
//! Times are in nanoseconds unless a name says otherwise. With a log, `now` is the timestamp of the
//! entry that is being applied.
//!
//! # Guarantees
//!
//! - **Determinism.** The same batches, terms and times give the same replies and the same image,
//!   also after loading an image. The table does no I/O and reads no clock. Hash seeds and slab
//!   indices differ between replicas, so no reply or image may depend on them.
//! - **Holders.** A key never has more tickets than the smallest of their limits. A reader's limit
//!   stands for any number. A set gets all its keys at once, or none. A ticket lasts until it is
//!   released, cancelled or force-released, or its lease expires. Neither a closed connection nor a
//!   new term ends it, and nothing shortens its lease.
//! - **Tokens.** Each new ticket has a higher token than all earlier ones, whatever their keys. A
//!   new term may skip tokens.
//! - **Queue order.** Each key goes to its waiters in arrival order. Only a detached waiter can be
//!   overtaken, by a later waiter or by a new request. A set must be first in all its queues, so a
//!   key may stay free while the set waits for another. All queues share one order, so waiting sets
//!   can't block each other in a cycle.
//! - **Resent requests.** An acquire is identified by its client id, request id and keys, on any
//!   connection and in any term. If its ticket exists, a resend gets the same token, and the lease
//!   restarts. If its waiter exists, that waiter keeps its place. The table remembers nothing that
//!   has ended: a later resend is a new request, and a resent release gets `not_held`.
//!
//! # Data layout
//!
//! Records live in slabs ([`slab::Slab`]), and refer to each other by `u32` index, with
//! [`slab::NONE`] as null. Indices are reused. A `u32` called `cell`, `ticket`, `waiter`, `link` or
//! `number` is such an index, whereas a `u64` called `number` is a connection number.
//!
//! ```text
//! key bytes ─► KeyCell ─┬─► oldest Ticket ─► Holders (if shared) ─► the key's Tickets, by token
//!                       └─► Queue ─► Waiters, by arrival ─► TableLink ─► pending replies
//! ```
//!
//! Tickets and waiters point back to their cells. Each waiter is also in a list of all waiters, in
//! its link's list if it has a link, and in an index by request. Three [`deadlines::Deadlines`]
//! order the ends of leases, waits and reattach graces.
//!
//! # Reading order
//!
//! 1. `table`, `queues`: the state, and how tickets begin and end.
//! 2. `commands`: `apply`, and one method for each request.
//! 3. `waiters`, `sharing`: who gets a key next.
//! 4. `expiry`: deadlines, new terms and the work budget.
//! 5. `fast_path`: the shortcut that most requests take.
//! 6. `batch`, `wire`, `image`, `tickets`: input, output and snapshots.
//!
//! `access` checks key prefixes, and `inspect` lists holders. The other modules are containers,
//! cost estimates and monitoring.

#![forbid(unsafe_code)]
// The containers are parts of `Table`. Other crates read them, but never create them.
#![allow(clippy::len_without_is_empty, clippy::new_without_default)]

mod access;
pub mod batch;
mod commands;
#[rustfmt::skip]
pub mod constants_gen;
mod contention;
pub mod counts;
pub mod deadlines;
mod expiry;
mod fast_path;
pub mod image;
mod index;
mod inspect;
pub mod keys;
mod oldest;
pub mod ordered;
pub mod patterns;
pub mod queues;
pub mod sharing;
pub mod slab;
mod slow_holds;
mod spare;
pub mod stuck;
pub mod table;
pub mod tickets;
pub mod trim;
mod waiters;
pub mod weight;
pub mod wire;
mod work;
