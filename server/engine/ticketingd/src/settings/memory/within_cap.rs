//! Lowers the limits on held keys and waiters to fit the system's cap on memory, if `--max-memory`
//! is not set. This stops a client that leaks, but not one that seeks the worst case. See "A memory
//! cap lowers two limits" in docs/internals/reasons.md.

use ticketing_node::dispatcher::Limits;
use ticketing_table::weight::{SETS_PERCENT, SHARED_TICKET_WEIGHT, WAITING_SET_WEIGHT};

use super::{Budget, rounded_down};
use crate::settings::sources::Given;
use crate::settings::values::{MIB, show_size};

/// The process under a flood of requests, with some connections.
const BASE_BYTES: u64 = 16 * MIB;
/// The costs of a shared ticket for a key of 128 bytes, and of a waiter for one such key.
const HELD_KEY_BYTES: u64 = 576;
const WAITER_BYTES: u64 = 256;
/// What a data directory adds to them, because a snapshot's file is made in memory. That leaves no
/// room for shared tickets, so the limit on the table's weight admits half as many of those.
const HELD_KEY_SNAPSHOT_BYTES: u64 = 192;
const WAITER_SNAPSHOT_BYTES: u64 = 736;

/// Lower the limits that weren't set. `cap` is the system's limit in bytes, and its source.
pub fn lower(given: &Given, limits: &mut Limits, cap: (u64, &str), is_on_disk: bool) -> Budget {
    let (cap_bytes, source) = cap;
    let fifth = cap_bytes.saturating_sub(BASE_BYTES).max(cap_bytes / 4) / 5;
    let snapshots = u64::from(is_on_disk);
    let held_keys = 4 * fifth / (HELD_KEY_BYTES + snapshots * HELD_KEY_SNAPSHOT_BYTES);
    let waiters = fifth / (WAITER_BYTES + snapshots * WAITER_SNAPSHOT_BYTES);
    let weight = held_keys * if is_on_disk { 1 } else { SHARED_TICKET_WEIGHT };
    limits.weight = Some(weight.max(weight_of_set_limits(given, limits)));
    let mut derived = Vec::new();
    for (name, limit, fitting) in [
        ("max-held-keys", &mut limits.held_keys, held_keys),
        ("max-waiters", &mut limits.waiters, waiters),
    ] {
        if !given.has(name) && fitting < *limit {
            *limit = rounded_down(fitting);
            derived.push((name, *limit));
        }
    }
    let flags = Vec::from_iter(
        derived
            .iter()
            .map(|(name, limit)| format!("--{name} to {limit}")),
    );
    let warning = (!flags.is_empty()).then(|| {
        format!(
            "{source} allows only {}, so the server lowers {}",
            show_size(cap_bytes),
            flags.join(" and ")
        )
    });
    Budget {
        derived,
        warning,
        doubled_weight_max: Some(held_keys / 2),
        ..Budget::default()
    }
}

/// Return the weight that admits as much as the limits that the user has set.
fn weight_of_set_limits(given: &Given, limits: &Limits) -> u64 {
    let if_set = |name, weight| if given.has(name) { weight } else { 0 };
    if_set("max-held-keys", SHARED_TICKET_WEIGHT * limits.held_keys)
        + if_set("max-waiters", WAITING_SET_WEIGHT * limits.waiters) * 100 / SETS_PERCENT
}
