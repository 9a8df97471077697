//! Compares the data directory's disk with the largest lock table that the limits allow.

use std::path::Path;

use ticketing_node::cluster::replica::{COST_BYTES, KEY_BYTES, WAITING_SET_BYTES};
use ticketing_node::dispatcher::Limits;

const MIB: u64 = 1 << 20;
/// The segments that a snapshot doesn't free, and the next one.
const LOG_BYTES: u64 = 64 * MIB;

/// Return a warning unless the disk has room for the old snapshot, a new one, and some log.
pub fn warning(path: &Path, limits: &Limits) -> Option<String> {
    let snapshot = KEY_BYTES as u64 * limits.held_keys + WAITING_SET_BYTES as u64 * limits.waiters;
    let least = 2 * (snapshot + COST_BYTES as u64 * limits.connections) + LOG_BYTES;
    let disk = Path::new(".")
        .join(path)
        .ancestors()
        .find_map(|up| rustix::fs::statvfs(up).ok())?;
    let files = path
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.metadata().ok());
    let used = files
        .filter(|file| file.is_file())
        .map(|file| file.len())
        .sum();
    let available = disk
        .f_bavail
        .saturating_mul(disk.f_frsize)
        .saturating_add(used);
    (disk.f_blocks > 0 && available < least).then(|| {
        format!(
            "the disk has {} MiB for {}, but the limits need at least {} MiB, and a table that \
             outgrows its disk costs all holders their tickets; add space, or lower \
             --max-waiters and --max-held-keys",
            available / MIB,
            path.display(),
            least.div_ceil(MIB)
        )
    })
}
