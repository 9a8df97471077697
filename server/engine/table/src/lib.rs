//! Ticketing's lock table: a state machine that does no I/O and takes the time as an argument.
//!
//! Fill a [`batch::Batch`] with requests, pass it to [`table::Table::apply`], send the replies of
//! the connections in [`table::Table::dirty`], and call [`table::Table::forget_replies`].

#![forbid(unsafe_code)]
// The containers are parts of `Table`. Other crates read them, but never create them.
#![allow(clippy::len_without_is_empty, clippy::new_without_default)]

mod access;
pub mod batch;
mod commands;
#[rustfmt::skip]
pub mod constants_gen;
pub mod counts;
pub mod deadlines;
mod expiry;
pub mod image;
mod index;
mod inspect;
pub mod keys;
mod oldest;
pub mod ordered;
mod plain;
pub mod queues;
pub mod sharing;
pub mod slab;
mod slow_holds;
mod spare;
pub mod table;
pub mod tickets;
pub mod trim;
mod waiters;
pub mod wire;
mod work;
