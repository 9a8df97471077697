//! A Ticketing server that behaves like `ticketing-server`, the reference. It leaves the locking rules to
//! the crate `ticketing-table`, and the rules for clients and the log to `ticketing-node`.
//!
//! `admin`, `console`, `http` and `metrics` do no I/O. `driver` connects everything to sockets and files.

// The only exceptions are three calls into the C library, in `driver/memory.rs`.
#![deny(unsafe_code)]

pub mod admin;
mod banner;
mod certificates;
pub mod cli;
pub mod console;
pub mod driver;
pub mod failure;
pub mod http;
mod metrics;
pub mod settings;
mod status;

const VERSION: &str = env!("CARGO_PKG_VERSION");
