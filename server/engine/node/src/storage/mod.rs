//! A node's write-ahead log, snapshots and identity: a port of `ticketing_server/storage`, which states
//! the guarantees. `spec/FORMATS.md` describes the files.
//!
//! Given the same saves and random numbers, both stores change a directory with the same calls. This one
//! reads segments in pieces, and leaves the payloads of `BATCH` entries on disk until `reader` is asked.

pub mod directory;
pub mod identity;
pub mod names;
pub mod reader;
pub mod records;
mod recovery;
pub mod replaced;
mod segment;
pub mod stop_files;
pub mod store;
pub mod untouched_directory;
pub mod wal;
