//! Derives limits from `--max-memory`, by the same rule as `ticketing-server` but with this
//! server's costs.

mod within_cap;

use ticketing_node::dispatcher::Limits;

use super::error::{Checked, wrong};
use super::memory_caps::allowed;
use super::sources::Given;
use super::values::{GIB, MIB, show_size};

const LEAST_BYTES: u64 = 128 * MIB;
/// The process, its reused buffers, and the replies to one turn of `inspect` requests.
const BASE_BYTES: u64 = 96 * MIB;
/// The worst case is a shared ticket for a long key. All costs leave room for gaps in the heap.
const HELD_KEY_BYTES: u64 = 768;
/// The worst case is a set of 16 long keys, which may also be granted above the limit on held keys.
const WAITER_BYTES: u64 = 7680;
/// With a data directory, a snapshot of many waiters needs a second table. These are the items'
/// sizes in its file, which may be in memory `SNAPSHOT_COPIES` times: the last one, a backup, and
/// the new one as it grows.
const HELD_KEY_SNAPSHOT_BYTES: u64 = 170;
const WAITER_SNAPSHOT_BYTES: u64 = 2150;
const SNAPSHOT_COPIES: u64 = 4;
/// These include the kernel's socket, but not the buffers that `Limits::buffered_bytes` caps.
const CONNECTION_BYTES: u64 = 20 << 10;
const HANDSHAKE_BYTES: u64 = 6 << 10;
/// A peer can make TLS keep a handshake message of 64 KiB, also after the handshake.
const TLS_BYTES: u64 = 88 << 10;

/// A limit, and its claim to memory.
struct Claim<'a> {
    name: &'static str,
    limit: &'a mut u64,
    cost_bytes: u64,
    weight: u64,
    is_set: bool,
}

impl Claim<'_> {
    fn bytes(&self) -> u64 {
        *self.limit * self.cost_bytes
    }
}

#[derive(Default)]
pub struct Budget {
    pub max_bytes: Option<u64>,
    /// The settings that were derived, with their values.
    pub derived: Vec<(&'static str, u64)>,
    /// Without `--max-memory`, the most that clients can make the server use.
    worst_bytes: u64,
    /// The warning about limits that were set too high, or that the system's cap has lowered.
    warning: Option<String>,
    /// See `SnapshotPolicy::doubled_weight_max`. Only the system's cap sets it.
    pub doubled_weight_max: Option<u64>,
}

impl Budget {
    /// Lower the limits that weren't set until they fit into `--max-memory`, or else into the
    /// system's cap.
    pub fn apply(given: &Given, is_on_disk: bool, limits: &mut Limits) -> Checked<Self> {
        let Some(max_bytes) = max_bytes(given)? else {
            let mut budget = allowed().map_or_else(Budget::default, |cap| {
                within_cap::lower(given, limits, cap, is_on_disk)
            });
            budget.worst_bytes = BASE_BYTES + limits.connections * limits.unsent_bytes;
            budget.worst_bytes += claims(given, is_on_disk, limits)
                .iter()
                .map(Claim::bytes)
                .sum::<u64>();
            return Ok(budget);
        };
        let mut claims = claims(given, is_on_disk, limits);
        let buffered_bytes = (max_bytes - BASE_BYTES) / 8;
        let available = 7 * buffered_bytes;
        let set = || claims.iter().filter(|claim| claim.is_set);
        let least_left = if claims.iter().all(|claim| claim.is_set) {
            0
        } else {
            available / 8
        };
        let left = available
            .checked_sub(set().map(Claim::bytes).sum())
            .filter(|&left| left >= least_left);
        let conflict = left.is_none().then(|| {
            let flags: Vec<_> = set()
                .map(|claim| format!("{} {}", given.called(claim.name), claim.limit))
                .collect();
            let them = if flags.len() == 1 { "it" } else { "them" };
            let size = show_size(max_bytes);
            let advice = format!("lower {them}, or raise --max-memory");
            format!(
                "{} could need more memory than --max-memory {size} allows; {advice}",
                flags.join(" and ")
            )
        });
        let derived = match left {
            Some(left) => share(left, claims.iter().filter(|claim| !claim.is_set).collect()),
            None => {
                let mut defaults = super::limits(&Given::default())?;
                let derived = share(
                    available,
                    self::claims(given, is_on_disk, &mut defaults)
                        .iter()
                        .take(3)
                        .collect(),
                );
                derived
                    .into_iter()
                    .filter(|(name, _)| !given.has(name))
                    .collect()
            }
        };
        for &(name, limit) in &derived {
            claims
                .iter_mut()
                .filter(|claim| claim.name == name)
                .for_each(|claim| *claim.limit = limit);
        }
        if !given.has("max-handshakes") {
            limits.handshakes = limits.connections;
        }
        limits.buffered_bytes = Some(buffered_bytes);
        Ok(Budget {
            max_bytes: Some(max_bytes),
            derived,
            warning: conflict,
            ..Budget::default()
        })
    }

    /// Return the warnings. `allowed` is the system's limit on the memory of this process, and its
    /// source.
    pub fn warnings(&self, allowed: Option<(u64, &str)>) -> Vec<String> {
        let needed = self.max_bytes.unwrap_or(self.worst_bytes);
        let above = allowed
            .filter(|&(bytes, _)| bytes < needed)
            .map(|(bytes, source)| {
                let size = show_size(bytes);
                let rounded = needed.next_multiple_of(if needed > GIB { GIB } else { MIB });
                let problem = match self.max_bytes {
                    Some(max_bytes) => format!("--max-memory is {}", show_size(max_bytes)),
                    None => format!("clients could make the server use {}", show_size(rounded)),
                };
                let advice = match bytes {
                    LEAST_BYTES.. => format!("set --max-memory {size}"),
                    _ => format!(
                        "allow at least {0}, and set --max-memory {0}",
                        show_size(LEAST_BYTES)
                    ),
                };
                format!("{problem}, but {source} allows only {size}; {advice}")
            });
        self.warning.clone().into_iter().chain(above).collect()
    }
}

fn max_bytes(given: &Given) -> Checked<Option<u64>> {
    match given
        .has("max-memory")
        .then(|| given.number("max-memory"))
        .transpose()?
    {
        Some(bytes @ ..LEAST_BYTES) => {
            let called = given.called("max-memory");
            let (text, _) = given.text("max-memory");
            Err(wrong!(
                "{called} must be at least {} (got {text:?}, which is {bytes} bytes)",
                show_size(LEAST_BYTES)
            ))
        }
        // No machine has more, and the arithmetic can't overflow.
        bytes => Ok(bytes.map(|bytes| bytes.min(1 << 60))),
    }
}

/// Return the claims of connections, waiters and held keys, and that of handshakes if they have
/// their own limit.
fn claims<'a>(given: &Given, is_on_disk: bool, limits: &'a mut Limits) -> Vec<Claim<'a>> {
    let claim = |name, limit, cost_bytes, weight| Claim {
        name,
        limit,
        cost_bytes,
        weight,
        is_set: given.has(name),
    };
    let tls_bytes = if given.has("tls-cert") { TLS_BYTES } else { 0 };
    let handshakes = claim(
        "max-handshakes",
        &mut limits.handshakes,
        HANDSHAKE_BYTES + tls_bytes,
        0,
    );
    let connection_bytes = CONNECTION_BYTES
        + tls_bytes
        + if handshakes.is_set {
            0
        } else {
            handshakes.cost_bytes
        };
    let in_table = |bytes, in_snapshot| {
        if is_on_disk {
            2 * bytes + SNAPSHOT_COPIES * in_snapshot
        } else {
            bytes
        }
    };
    let mut claims = vec![
        claim(
            "max-connections",
            &mut limits.connections,
            connection_bytes,
            3,
        ),
        claim(
            "max-waiters",
            &mut limits.waiters,
            in_table(WAITER_BYTES, WAITER_SNAPSHOT_BYTES),
            4,
        ),
        claim(
            "max-held-keys",
            &mut limits.held_keys,
            in_table(HELD_KEY_BYTES, HELD_KEY_SNAPSHOT_BYTES),
            4,
        ),
    ];
    claims.extend(handshakes.is_set.then_some(handshakes));
    claims
}

/// Share memory by weight, and return each claim's limit. No limit rises, and what a claim doesn't
/// need goes to the others.
fn share(mut available: u64, mut claims: Vec<&Claim>) -> Vec<(&'static str, u64)> {
    claims.sort_by_key(|claim| claim.bytes() / claim.weight);
    let mut weights: u64 = claims.iter().map(|claim| claim.weight).sum();
    let limits = claims.into_iter().map(|claim| {
        let bytes = claim.bytes().min(available / weights * claim.weight);
        available -= bytes;
        weights -= claim.weight;
        (claim.name, rounded_down(bytes / claim.cost_bytes))
    });
    limits.collect()
}

/// Return a limit of at least 1 with two significant digits, which is easier to read.
fn rounded_down(limit: u64) -> u64 {
    let limit = limit.max(1);
    limit - limit % 10_u64.pow(limit.ilog10().saturating_sub(1))
}
