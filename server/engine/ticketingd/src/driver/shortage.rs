//! Recognises that the system is short of threads or file descriptors, and shares out the last descriptors.
//!
//! Clients can't use the highest `KEPT_DESCRIPTORS`. If a connection to another port gets one of those, that port
//! closes its idle connections until only a few are left. The rest is for the peers of a cluster, and for files.

use std::io;

use ticketing_node::explain;

use super::system::file_limit;

/// 6 for HTTP, 6 for the admin port, 8 for handshakes on the peer port, 8 for four peers, and 12 for files.
const KEPT_DESCRIPTORS: u64 = 40;
pub const KEPT_FOR_HTTP: u64 = 6;
pub const KEPT_FOR_ADMIN: u64 = 6;
pub const KEPT_FOR_HANDSHAKES: u64 = 8;

/// `ENFILE` and `EMFILE`, on which Linux, macOS and the BSDs agree.
const OUT_OF_DESCRIPTORS: [i32; 2] = [23, 24];
const NO_THREAD: &str = "no thread can be started";

/// Return the size of a part of the kept descriptors. If the limit is tiny, only half of it is kept.
pub fn share(kept: u64) -> usize {
    kept.min(file_limit().saturating_mul(kept) / (2 * KEPT_DESCRIPTORS)).max(2) as usize
}

/// Whether a new descriptor is one of the kept ones. The system assigns the lowest free descriptor, so nothing has
/// to be counted.
#[cfg(unix)]
pub fn is_kept(file: &impl std::os::fd::AsRawFd) -> bool {
    file.as_raw_fd() as u64 >= file_limit().saturating_sub(share(KEPT_DESCRIPTORS) as u64)
}

#[cfg(not(unix))]
pub fn is_kept<T>(_: &T) -> bool {
    false
}

pub fn is_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|number| OUT_OF_DESCRIPTORS.contains(&number))
}

/// Return the error for a thread that the system has refused.
pub fn of_threads(error: &io::Error) -> io::Error {
    let advice = "raise TasksMax (ulimit -u), or the container's limit on processes";
    io::Error::other(format!("{NO_THREAD}: {}; {advice}", explain(error)))
}

/// If a shortage is the cause of a failed start, return a message that says so. The settings, the listeners and
/// the data directory each report their failures as text, which ends with the system's reason.
pub fn in_failure(text: &str) -> Option<String> {
    if let Some(at) = text.find(NO_THREAD) {
        return Some(text[at..].into());
    }
    let is_named = |&number: &i32| {
        let reason = explain(&io::Error::from_raw_os_error(number));
        reason.split(';').next().is_some_and(|reason| text.contains(reason))
    };
    OUT_OF_DESCRIPTORS.iter().any(is_named).then(|| format!("there are too few file descriptors to start: {text}"))
}
