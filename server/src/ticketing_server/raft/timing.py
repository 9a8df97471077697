"""Raft timing parameters and flow control limits."""

from dataclasses import dataclass

MS = 1_000_000


@dataclass(frozen=True, slots=True)
class Timing:
    """Raft timing parameters, in nanoseconds.

    They must satisfy `leader_lease_ns` < `vote_refusal_ns` <= `election_min_ns`.
    Otherwise, a leader could still answer clients after another node has been elected.
    """

    heartbeat_ns: int = 50 * MS
    """The interval between heartbeat rounds."""
    election_min_ns: int = 400 * MS
    """The shortest election timeout."""
    election_span_ns: int = 400 * MS
    """The maximum random jitter added to `election_min_ns` to give the election timeout."""
    leader_gone_span_ns: int = 100 * MS
    """The interval used to stagger elections after the connection to the leader is lost.

    A lost connection usually means that the leader has stopped. Of the remaining nodes, the one
    with the lowest slot number waits for `election_min_ns` plus a tenth of this interval. The
    others wait for `election_min_ns` plus one to two intervals.
    """
    retry_min_ns: int = 50 * MS
    """How long a candidate waits before retrying. The delay doubles with each attempt."""
    retry_span_ns: int = 100 * MS
    """The maximum random jitter added to `retry_min_ns`. Both double with each attempt."""
    vote_refusal_ns: int = 400 * MS
    """How long a node rejects vote requests after hearing from a leader, on fast links."""
    leader_lease_ns: int = 350 * MS
    """The length of the leader lease on fast links.

    It starts when a heartbeat that a majority then acknowledges was *sent*.
    """
    slow_links_ns: int = 250 * MS
    """A node has a *timeout extension* while its round trip to a majority takes longer than this.

    The extension is that round trip, up to `extra_max_ns`. A follower promises to refuse votes for
    that much longer, and its acknowledgement supports the leader lease for that much longer.
    """
    extra_max_ns: int = 400 * MS
    """The longest timeout extension. A node that starts with a log assumes it has promised this."""
    step_down_ns: int = 800 * MS
    """How long a leader can go without acknowledgement from a majority before stepping down.

    The period starts when the last acknowledged heartbeat was sent.
    """
    sync_hangs_ns: int = 800 * MS
    """The time after which a disk write is considered to be overdue.

    A node with an overdue write doesn't start elections. A leader steps down if a majority has
    synced the same entries `sync_lag_factor` times faster.
    """
    sync_lag_factor: int = 4
    """A write may have to wait for several others, so the factor must be greater than 2."""
    sync_dead_ns: int = 15_000 * MS
    """The time after which a leader gives up on its disk, however slow the other disks are."""
    sync_grace_max_ns: int = 4_000 * MS
    """The longest grace period that an election or a leadership transfer allows for slow disks."""
    stall_ns: int = 200 * MS
    """If the Raft core isn't called for this long, it assumes that the process has stalled."""
    transfer_ns: int = 400 * MS
    """The timeout for each of the two phases of a leadership transfer.

    In the first phase, the target node catches up with the leader's log. In the second, it is
    elected.
    """
    snapshot_retry_ns: int = 60_000 * MS
    """How long a live peer may receive nothing of a snapshot before the leader sends it again."""
    replace_ns: int = 10_000 * MS
    """How long a member must be unresponsive before a learner replaces it."""
    delivery_ns: int = 1_200 * MS
    """How long a peer that answers heartbeats may receive no entries until it counts as cut off."""
    delivery_round_trips: int = 6
    """The round trips that are added to `delivery_ns`, because TCP starts a large write slowly."""
    snapshot_delivery_ns: int = 10_000 * MS
    """Takes the place of `delivery_ns` for a peer that needs a snapshot."""
    no_leader_lease_max_ns: int = 2_000 * MS
    """How long a leader stays while every acknowledgement comes too late for a leader lease."""
    backoff_ns: int = 4_000 * MS
    """The campaign back-off of a node that has stepped down because it couldn't serve."""
    backoff_max_ns: int = 32_000 * MS
    """The campaign back-off doubles each time that the node steps down, up to this limit."""
    backoff_reset_ns: int = 600_000 * MS
    """How long after stepping down a node forgets its campaign back-off."""
    futile_step_down_ns: int = 60_000 * MS
    """How long a leader stays, although it can't serve, if other leaders did no better."""

    @property
    def round_trip_max_ns(self) -> int:
        """The longest round trip to a majority with which the leader lease has no gap.

        The followers' timeout extension comes on top.
        """
        return self.leader_lease_ns - self.heartbeat_ns


@dataclass(frozen=True, slots=True)
class Windows:
    """Flow control limits on the data that a leader sends and the entries that it proposes."""

    append_bytes: int = 512 * 1024
    """The maximum total size of the entries in one `Append` message.

    A message that contains only one entry may exceed this limit.
    """
    messages: int = 64
    """The maximum number of unacknowledged `Append` messages per follower."""
    bytes: int = 4 * 1024 * 1024
    """The maximum total size of unacknowledged entries per follower."""
    unsynced_entries: int = 2
    """The maximum number of new entries not yet synced to the leader's own disk."""
    uncommitted_bytes: int = 8 * 1024 * 1024
    """Proposals are paused while the total size of uncommitted entries exceeds this limit."""
