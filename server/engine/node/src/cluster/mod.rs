//! A node of a cluster, or a standalone durable server: a port of `ticketing_server/cluster`.
//!
//! The simulator judges this node by its results, and doesn't compare it with the Python node call by
//! call. It may therefore batch requests and time snapshots in its own way.

mod backlog;
mod callers;
pub mod effects;
pub mod entries;
pub mod founding;
mod leadership;
pub mod log_room;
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
