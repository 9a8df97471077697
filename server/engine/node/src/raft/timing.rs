//! Raft timing parameters and flow control limits. `raft/timing.py` describes each of them.

use ticketing_table::table::MS;

#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub heartbeat_ns: u64,
    pub election_min_ns: u64,
    pub election_span_ns: u64,
    pub gone_span_ns: u64,
    pub retry_min_ns: u64,
    pub retry_span_ns: u64,
    /// This must exceed `confirmed_for_ns`, and be at most `election_min_ns`. Otherwise, a leader could still
    /// answer clients after another node has been elected.
    pub refusal_ns: u64,
    pub confirmed_for_ns: u64,
    /// A node's round trip to a majority is its *extra* if it takes longer than this, up to `extra_max_ns`. See
    /// "Followers wait longer while all links are slow" in docs/internals/reasons.md.
    pub slow_links_ns: u64,
    pub extra_max_ns: u64,
    pub step_down_ns: u64,
    pub sync_hangs_ns: u64,
    pub sync_lag_factor: u64,
    pub sync_dead_ns: u64,
    pub patience_max_ns: u64,
    pub stall_ns: u64,
    pub transfer_ns: u64,
    pub snapshot_again_ns: u64,
    pub replace_ns: u64,
    pub delivery_ns: u64,
    pub delivery_round_trips: u64,
    pub snapshot_delivery_ns: u64,
    pub late_for_ns: u64,
    pub stay_out_ns: u64,
    pub stay_out_max_ns: u64,
    pub setback_ns: u64,
    pub tenure_ns: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            heartbeat_ns: 50 * MS,
            election_min_ns: 400 * MS,
            election_span_ns: 400 * MS,
            gone_span_ns: 100 * MS,
            retry_min_ns: 50 * MS,
            retry_span_ns: 100 * MS,
            refusal_ns: 400 * MS,
            confirmed_for_ns: 350 * MS,
            slow_links_ns: 250 * MS,
            extra_max_ns: 400 * MS,
            step_down_ns: 800 * MS,
            sync_hangs_ns: 800 * MS,
            sync_lag_factor: 4,
            sync_dead_ns: 15_000 * MS,
            patience_max_ns: 4_000 * MS,
            stall_ns: 200 * MS,
            transfer_ns: 400 * MS,
            snapshot_again_ns: 60_000 * MS,
            replace_ns: 10_000 * MS,
            delivery_ns: 1_200 * MS,
            delivery_round_trips: 6,
            snapshot_delivery_ns: 10_000 * MS,
            late_for_ns: 2_000 * MS,
            stay_out_ns: 4_000 * MS,
            stay_out_max_ns: 32_000 * MS,
            setback_ns: 600_000 * MS,
            tenure_ns: 60_000 * MS,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Windows {
    pub append_bytes: usize,
    pub messages: usize,
    pub bytes: usize,
    pub unsynced_entries: u64,
    pub uncommitted_bytes: usize,
}

impl Default for Windows {
    fn default() -> Self {
        Windows {
            append_bytes: 512 << 10,
            messages: 64,
            bytes: 4 << 20,
            unsynced_entries: 2,
            uncommitted_bytes: 8 << 20,
        }
    }
}
