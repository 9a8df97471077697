//! The I/O of a server with a data directory: its disk and, in a cluster, its peers.
//!
//! Raft and the lock table are in the crate `ticketing-node`, which does no I/O and reads no clock.
//! `open_node` loads a node, `node_driver` runs its turns, and `real_io` passes its effects to
//! `disk` and `peers`. A durable server without peers is a cluster of one.
//!
//! A *slot* is a node's position in `--cluster`. Raft knows a node by its random *node id*, which
//! belongs to its data directory, so an empty replacement has the same slot but a new id.

mod cut_log;
pub(crate) mod disk;
mod network_health;
pub mod node_driver;
mod node_health;
pub mod open_node;
pub mod peers;
mod real_io;
mod snapshot_waiters;
