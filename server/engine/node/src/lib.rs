//! The parts of `ticketingd` that do no I/O. They take the time, random numbers and bytes as arguments.
//!
//! Each module is a port of the package with the same name in `ticketing_server`, which is the reference
//! and explains the rules. `dispatcher` handles clients in every mode. `cluster` adds a log, which `raft`
//! replicates and `storage` keeps in a directory.

#![forbid(unsafe_code)]

pub mod cluster;
pub mod dispatcher;
pub mod fields;
#[rustfmt::skip]
pub mod formats_gen;
mod frames;
pub mod log;
pub mod peers;
pub mod raft;
pub mod storage;

/// In nanoseconds, like all times in this crate.
pub const SECOND: u64 = 1_000_000_000;

/// A source of random 64-bit numbers.
pub type Entropy = Box<dyn FnMut() -> u64>;

/// Return the system's text for an error without its number, and with advice if the file limit is the cause.
pub fn explain(error: &std::io::Error) -> String {
    /// Linux, macOS and the BSDs agree on this number.
    const EMFILE: i32 = 24;
    let text = error.to_string();
    let advice = if error.raw_os_error() == Some(EMFILE) { "; raise LimitNOFILE (ulimit -n)" } else { "" };
    format!("{}{advice}", text.split(" (os error ").next().unwrap_or_default())
}
