//! Shares out the last file descriptors.
//!
//! Clients can't use the highest `KEPT_DESCRIPTORS`. If a connection to another port gets one of
//! those, that port closes its idle connections until only a few are left. The rest is for the
//! peers of a cluster, and for files.

use super::system::file_limit;

/// 6 for HTTP, 6 for the admin port, 8 for handshakes on the peer port, 8 for four peers, and 12
/// for files.
const KEPT_DESCRIPTORS: u64 = 40;
pub const KEPT_FOR_HTTP: u64 = 6;
pub const KEPT_FOR_ADMIN: u64 = 6;
pub const KEPT_FOR_HANDSHAKES: u64 = 8;

/// Return the size of a part of the kept descriptors. If the limit is tiny, only half of it is
/// kept.
pub fn share(kept: u64) -> usize {
    kept.min(file_limit().saturating_mul(kept) / (2 * KEPT_DESCRIPTORS))
        .max(2) as usize
}

/// Whether a new descriptor is one of the kept ones. The system assigns the lowest free descriptor,
/// so nothing has to be counted.
#[cfg(unix)]
pub fn is_kept(file: &impl std::os::fd::AsRawFd) -> bool {
    file.as_raw_fd() as u64 >= file_limit().saturating_sub(share(KEPT_DESCRIPTORS) as u64)
}

#[cfg(not(unix))]
pub fn is_kept<T>(_: &T) -> bool {
    false
}
