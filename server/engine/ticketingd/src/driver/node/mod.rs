//! The I/O of a server with a data directory: its disk and, in a cluster, its peers.

pub(crate) mod disk;
mod network_health;
pub mod node_driver;
mod node_health;
pub mod open_node;
pub mod peers;
mod real_io;
mod snapshot_waiters;
