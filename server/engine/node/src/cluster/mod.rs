//! A node of a cluster: the lock table as a replicated state machine on top of [`crate::raft`].
//!
//! A standalone durable server is a cluster of one. The node does no I/O. It works in *turns*: the
//! driver supplies input and the time, and then calls [`effects::Interpreter::run_turn`].
//!
//! # The path of a request
//!
//! 1. `ClusterNode::feed` passes a client's bytes to the dispatcher. `Serving::receive` cuts them
//!    into requests, and adds those to the `TurnQueue`.
//! 2. In `ClusterNode::end_turn`, `Proposals` makes one `BATCH` entry of many clients' requests
//!    (group commit). Raft stamps it with the cluster time.
//! 3. `Interpreter::carry_out` sends the entry to the followers, and then hands it to the disk. A
//!    follower's `Interpreter` holds its acknowledgement back until its own disk has synced.
//! 4. Once a quorum has synced the entry, Raft commits it, and `end_turn` moves it to the
//!    `Backlog`. The quorum needn't include the leader.
//! 5. `ClusterNode::apply` applies it to the `Replica`, whose lock table computes the replies.
//!    Every node does this, but only the leader that proposed the entry delivers them, and only in
//!    the same term.
//! 6. The driver writes the connections' output to their sockets.
//!
//! # What a reply depends on
//!
//! **A commit and the leader lease:** everything that the lock table answers, whether it grants or
//! refuses. That includes `inspect`, because clients' reads go through the log too, and the later
//! grant or timeout of a waiter. A leader applies no entry without the leader lease
//! (`ClusterNode::may_apply`), which a sole voter always has. If the lease lapses, the replies
//! wait. If the leader steps down, it closes the connections that it served. The outcome of their
//! unanswered requests is then unknown, because the next leader may still commit them. Clients
//! resend them with the same ids, and the lock table recognises an acquire that it already has.
//!
//! **Only the leader lease:** a welcome or a leader frame in which a node names itself as the
//! leader (`Leadership::leader_at`).
//!
//! **Neither:**
//!
//! - The rest of the handshake, redirects to another node, replies to pings, and signs of life.
//! - Refusals of requests that never reach the lock table: a frame can't be parsed, the node
//!   doesn't lead, a standalone server can't write its log, or the table version is too low.
//!   `refuse_overload` also answers "overloaded" without an entry, from the applied table. That
//!   table has all requests of the client's earlier connections; see `Served::is_late`.
//! - The status, the metrics, and the administration service's listings and backups. They read this
//!   node's applied state, which may be stale.
//!
//! The log alone keeps the lock table consistent. The leader lease adds freshness: a leader that
//! has been replaced doesn't announce a grant that may have expired since. It is checked against
//! the turn's time, before the driver writes. A pause or a slow network can still delay a reply
//! after that, which is why grants have fencing tokens.
//!
//! # Terms
//!
//! - A *ticket* is a granted lock. Its *lease* is its time to live, and has nothing to do with the
//!   leader lease.
//! - *Cluster time* is the lock table's clock, in nanoseconds. Each entry carries it as its
//!   *stamp*. It stops while there is no leader. `now` is always the driver's clock instead.
//! - A *slot* is a position in the cluster's list of addresses. A node that replaces another takes
//!   its slot, but has a new node id.
//! - To *found* a cluster is to bootstrap it.
//! - *Work* is the lock table's measure of processing time. The cheapest request costs 1.
//!
//! # Reading order
//!
//! 1. The turn: [`values`], [`node`] with `node/turns.rs`, and [`effects`].
//! 2. From a request to an entry: [`serving`] with `serving/`, `leadership`, `turn_queue`,
//!    `proposals`, `callers` and [`entries`].
//! 3. From an entry to the state: `backlog` and [`replica`].
//! 4. Compaction and disk usage: `snapshots`, [`snapshot_file`], [`log_usage`] and `node/disk.rs`.
//! 5. Bootstrap, upgrades and recovery: [`membership`], [`founding`], `versions` and [`successor`].
//! 6. Clients that can't reach the leader: [`redirects`] and [`relaying`].
//! 7. Reports for operators: [`readiness`], [`status`], [`no_leader`] and [`comparisons`].

mod backlog;
mod callers;
pub mod comparisons;
pub mod effects;
pub mod entries;
pub mod founding;
mod leadership;
pub mod log_usage;
pub mod membership;
pub mod no_leader;
pub mod node;
mod proposals;
pub mod readiness;
pub mod redirects;
pub mod relaying;
pub mod replica;
pub mod serving;
pub mod snapshot_file;
mod snapshots;
pub mod status;
pub mod successor;
mod turn_queue;
pub mod values;
mod versions;
