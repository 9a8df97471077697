//! The payload of a `NOOP` entry, and the limits on a `BATCH`.

use crate::dispatcher::Limits;
use crate::fields::Fields;
use crate::formats_gen::NOOP_HEAD_BYTES;

/// If this many requests are queued for the log, the leader stops reading from clients.
pub const REQUESTS_MAX: usize = 4096;
/// The same limit in bytes. It is also a soft limit on the size of an entry.
pub const BYTES_MAX: usize = 256 << 10;
/// The work budget of an entry. A cluster may include nodes of the slower reference server, which
/// apply an entry in one step, so both servers must use the same value.
pub const WORK_MAX: usize = 512;
/// How much work this node applies in one turn. A server without a cluster makes its entries this
/// large.
pub const TURN_WORK_MAX: usize = 4 * WORK_MAX;
/// Each client's quota of either budget.
pub const SHARE_MAX: usize = WORK_MAX / 4;
/// The most work that an entry spends on deadlines that have passed.
pub const WORK_PER_TURN: usize = 512;

/// The payload of a `NOOP`, the first entry in each term. It has every setting that affects the
/// lock table. Unlike Raft's usual no-op, it thus changes the state: all nodes follow the leader's
/// settings.
pub struct Noop {
    /// The version of the lock table's rules from this entry on.
    pub table_version: u8,
    /// How long holders and waiters have to reconnect to the new leader.
    pub failover_grace_ms: u64,
    /// Only the limits of the lock table are encoded. The others decode to their defaults.
    pub limits: Limits,
    /// A lower bound for new fencing tokens, from the leader's wall clock.
    pub token_floor: u64,
}

impl Noop {
    pub fn encode(&self) -> Vec<u8> {
        let Limits {
            waiters_per_key,
            waiters,
            held_keys,
            max_lease_ms,
            reattach_grace_ms,
            ..
        } = self.limits;
        let numbers = [
            self.failover_grace_ms,
            waiters_per_key,
            waiters,
            held_keys,
            max_lease_ms,
            reattach_grace_ms,
            self.token_floor,
        ];
        [
            &[self.table_version],
            numbers.map(u64::to_be_bytes).as_flattened(),
        ]
        .concat()
    }

    pub fn decode(payload: &[u8]) -> Result<Self, String> {
        let noop = Noop::read(Fields(payload)).filter(|_| payload.len() == NOOP_HEAD_BYTES);
        let Some(noop) = noop else {
            return Err(format!(
                "a NOOP must have {NOOP_HEAD_BYTES} bytes (got {})",
                payload.len()
            ));
        };
        let grace_ms = noop.failover_grace_ms;
        if grace_ms > u32::MAX.into() {
            return Err(format!(
                "the failover grace must be at most {} ms (got {grace_ms})",
                u32::MAX
            ));
        }
        Ok(noop)
    }

    fn read(mut fields: Fields) -> Option<Self> {
        Some(Noop {
            table_version: fields.u8()?,
            failover_grace_ms: fields.u64()?,
            limits: Limits {
                waiters_per_key: fields.u64()?,
                waiters: fields.u64()?,
                held_keys: fields.u64()?,
                max_lease_ms: fields.u64()?,
                reattach_grace_ms: fields.u64()?,
                ..Limits::default()
            },
            token_floor: fields.u64()?,
        })
    }
}
