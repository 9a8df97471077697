//! The data directory on a real disk, and the threads that write to it.
//!
//! The crate `ticketing-node` defines the files and how they recover from a crash. Here,
//! `real_directory` makes its system calls, `writer` keeps them off the event loop, `space`
//! reserves free space for the next snapshot, and `nesting` refuses a mistyped path.

pub mod nesting;
#[cfg(unix)]
mod real_directory;
pub mod space;
pub mod writer;

use std::sync::Arc;

use ticketing_node::storage::directory::Directory;

/// The empty file in the data directory on which a running server holds an exclusive `flock`.
pub const LOCK: &str = "lock";

/// A directory that this process has locked, until it is dropped.
pub struct Locked {
    pub directory: Arc<dyn Directory>,
    /// Returns whether the directory's path no longer leads to the log that is being written.
    /// Writes to the open file would still succeed, but the next process wouldn't find them.
    pub is_gone: Arc<dyn Fn() -> bool + Send + Sync>,
    pub space: Arc<space::Space>,
}

#[cfg(unix)]
pub use self::real_directory::{lock, sync_folder};

#[cfg(not(unix))]
pub fn lock(
    _: &std::path::Path,
    _: bool,
) -> Result<Locked, ticketing_node::storage::directory::OpenError> {
    let text = "--data-dir needs Linux or another Unix system".into();
    Err(ticketing_node::storage::directory::OpenError::Unusable(
        text,
    ))
}
