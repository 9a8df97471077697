//! The Raft core of a node: a port of `ticketing_server/raft`, with the same modules and names.
//!
//! The top of this crate says what a driver must do, and the Python package states the guarantees.
//! `server/sim/ticketing_sim/lockstep.py` checks that both cores answer every call alike, so a change to a
//! rule goes into both.
//!
//! Where the Python core raises an unexpected exception, this one panics.

mod candidate;
pub mod configuration;
pub mod core;
mod election_timer;
mod follower;
pub mod giving_way;
pub mod leader;
pub mod log;
mod members;
pub mod messages;
pub mod progress;
mod rounds;
pub mod saves;
pub mod state;
pub mod succession;
pub mod timing;
