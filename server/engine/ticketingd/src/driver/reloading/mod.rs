//! Replaces secrets and certificates while the server runs.

pub mod files;
pub mod reloader;
