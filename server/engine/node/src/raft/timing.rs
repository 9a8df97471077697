//! Raft's timing parameters and flow control limits.

use ticketing_table::table::MS;

/// Raft's durations. The leader lease assumes that all nodes of a cluster use the same ones.
///
/// # Invariants
///
/// `leader_lease_ns < vote_refusal_ns <= election_min_ns`. Otherwise, a leader could still answer
/// clients after another node has been elected. The gap between the first two is the allowance for
/// clock drift.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The interval between heartbeat rounds.
    pub heartbeat_ns: u64,
    /// The shortest election timeout.
    pub election_min_ns: u64,
    /// The range of the random jitter that is added to `election_min_ns`.
    pub election_span_ns: u64,
    /// Replaces that jitter once the connection to the leader is lost. The remaining node with the
    /// lowest slot adds a tenth of this span, and the others add one to two spans.
    pub leader_gone_span_ns: u64,
    /// How long a candidate waits before it tries again. With its jitter, the delay doubles with
    /// each attempt, until the normal election timeout takes over.
    pub retry_min_ns: u64,
    /// The range of the random jitter that is added to `retry_min_ns`.
    pub retry_span_ns: u64,
    /// How long a node refuses votes and pre-votes after it has started or heard from a leader,
    /// without the timeout extension. A leader also counts a peer as active for this long after a
    /// reply.
    pub vote_refusal_ns: u64,
    /// The length of the leader lease without the timeout extension. It counts from the sending of
    /// a round that a quorum then acknowledges.
    pub leader_lease_ns: u64,
    /// If a node's round trip to a quorum exceeds this, the round trip is its *timeout extension*.
    /// That lengthens its election timeout, its vote refusal and its support for the leader lease
    /// alike.
    pub slow_links_ns: u64,
    /// The longest timeout extension. A node that starts with a log assumes it has promised this.
    pub extra_max_ns: u64,
    /// A leader steps down this long after it sent the last round that a quorum has acknowledged.
    pub step_down_ns: u64,
    /// A save is overdue after this time. A node with an overdue save lets its election timeouts
    /// pass.
    pub sync_hangs_ns: u64,
    /// A leader with an overdue save steps down if the followers have committed without it, and the
    /// save has taken this many times as long as the slowest recent commit. A save may wait for
    /// several others, so the factor must exceed 2.
    pub sync_lag_factor: u64,
    /// A leader steps down if a save takes this long, however slow the other disks are.
    pub sync_dead_ns: u64,
    /// The longest grace period that an election or a leadership transfer allows for slow disks.
    pub sync_grace_max_ns: u64,
    /// A gap this long between two calls means that the process has stalled, so the leader's
    /// messages may be waiting unread.
    pub stall_ns: u64,
    /// The timeout for each phase of a leadership transfer: the target catches up, and is elected.
    pub transfer_ns: u64,
    /// How long a live peer may receive nothing of a snapshot before the leader tries again.
    pub snapshot_retry_ns: u64,
    /// How long a voter must be silent before a learner replaces it.
    pub replace_ns: u64,
    /// A peer that answers heartbeats is *cut off* if none of the entries sent to it arrive for
    /// this long.
    pub delivery_ns: u64,
    /// The round trips that are added to that limit, because TCP starts a large write slowly.
    pub delivery_round_trips: u64,
    /// Takes the place of `delivery_ns` for a peer that needs a snapshot.
    pub snapshot_delivery_ns: u64,
    /// How long a leader stays while replies arrive, but too late to give it the leader lease.
    pub no_leader_lease_max_ns: u64,
    /// The first campaign back-off of a node that has stepped down because it couldn't serve.
    pub backoff_ns: u64,
    /// The campaign back-off doubles each time that the node steps down, up to this limit.
    pub backoff_max_ns: u64,
    /// How long after stepping down a node forgets its campaign back-off.
    pub backoff_reset_ns: u64,
    /// How long after its election a leader that can't serve steps down, even if other leaders did
    /// no better.
    pub futile_step_down_ns: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            heartbeat_ns: 50 * MS,
            election_min_ns: 400 * MS,
            election_span_ns: 400 * MS,
            leader_gone_span_ns: 100 * MS,
            retry_min_ns: 50 * MS,
            retry_span_ns: 100 * MS,
            vote_refusal_ns: 400 * MS,
            leader_lease_ns: 350 * MS,
            slow_links_ns: 250 * MS,
            extra_max_ns: 400 * MS,
            step_down_ns: 800 * MS,
            sync_hangs_ns: 800 * MS,
            sync_lag_factor: 4,
            sync_dead_ns: 15_000 * MS,
            sync_grace_max_ns: 4_000 * MS,
            stall_ns: 200 * MS,
            transfer_ns: 400 * MS,
            snapshot_retry_ns: 60_000 * MS,
            replace_ns: 10_000 * MS,
            delivery_ns: 1_200 * MS,
            delivery_round_trips: 6,
            snapshot_delivery_ns: 10_000 * MS,
            no_leader_lease_max_ns: 2_000 * MS,
            backoff_ns: 4_000 * MS,
            backoff_max_ns: 32_000 * MS,
            backoff_reset_ns: 600_000 * MS,
            futile_step_down_ns: 60_000 * MS,
        }
    }
}

/// Flow control: limits on what a leader sends and proposes. Sizes are those of `Entry::size`.
#[derive(Clone, Copy, Debug)]
pub struct Windows {
    /// The largest size of the entries in one `Append`. A single entry may exceed it.
    pub append_bytes: usize,
    /// The most appends with entries that may be in flight to one peer.
    pub messages: usize,
    /// A peer gets no more entries while this many bytes are in flight to it.
    pub bytes: usize,
    /// Proposals pause while this many entries of the leader's term aren't on its own disk. A
    /// cluster node raises the default with `cluster::proposals::widen_windows`.
    pub unsynced_entries: u64,
    /// Proposals pause while the uncommitted entries exceed this size.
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
