"""What a leader knows about each peer, and how much it may send to the peer.

- `PROBE`: The leader doesn't know how far the logs match. It sends a single append, and the next
  one only after the peer has replied to that append or to a later heartbeat.
- `REPLICATE`: The logs match up to `match`. The leader sends appends without waiting for replies,
  within the limits of `Windows`.
- `SNAPSHOT`: The peer needs entries that the leader has dropped. The leader sends no entries until
  the peer has confirmed the snapshot, or has all entries that are missing from the leader's log.
"""

from collections import deque

from ticketing_server.raft.messages import Entry, Snapshot
from ticketing_server.raft.step_down import Delivery
from ticketing_server.raft.timing import Timing, Windows

PROBE = "probe"
REPLICATE = "replicate"
SNAPSHOT = "snapshot"


class Progress:
    """The leader's record of how much of its log a peer has replicated.

    The peer may be a voter or a learner. The record is valid for one term.

    Invariants: `match` < `next` <= the leader's last index + 1. `match` decreases only when the
    peer is found to be reverted. Appends count as in flight only in `REPLICATE`.
    """

    def __init__(self, next_index: int, now_ns: int, slot: int | None = None) -> None:
        """Start probing the peer's log at `next_index`.

        If the peer is a learner, `slot` is the slot that it will occupy once it becomes a voter.
        """
        self.state = PROBE
        self.match = 0
        """All entries up to this index are on the peer's disk and match the leader's log."""
        self.match_round = 0
        """The last heartbeat round that had begun when the peer acknowledged `match`."""
        self.is_reverted = False
        """Whether the peer has lost entries that it had acknowledged. If so, it doesn't count."""
        self.next = next_index
        """The index of the next entry to send."""
        self.slot = slot
        self.round = 0
        """The highest heartbeat round that the peer has acknowledged."""
        self.heard_ns = now_ns
        """The time of the peer's last reply.

        Until the first reply arrives, this is the time at which this object was created.
        """
        self.had_space_ns = now_ns
        """Like `heard_ns`, but of the last heartbeat reply that showed space for entries."""
        self.answered = False
        """Whether the peer has replied in this term, and isn't reverted."""
        self.leader_lease_until_ns = 0
        """Until when the peer supports the leader lease, including its timeout extension."""
        self.paused = False
        """Whether the leader must wait for a reply before sending another probe."""
        self.paused_round = 0
        """The last heartbeat round that began before the current probe."""
        self.snapshot: Snapshot | None = None
        """The last snapshot that was sent to the peer."""
        self.snapshot_ns = 0
        """When `snapshot` was sent, or when the peer last said that bytes were arriving."""
        self.delivery = Delivery()
        self.has_given_way = False
        """See `HeartbeatReply.has_given_way`."""
        self._inflight: deque[tuple[int, int]] = deque()
        """The last index and the size of each `Append` in flight, oldest first."""
        self._inflight_bytes = 0

    @property
    def inflight_messages(self) -> int:
        """The number of unacknowledged `Append` messages, excluding probes."""
        return len(self._inflight)

    def can_send(self, windows: Windows) -> bool:
        """Return whether entries may be sent now."""
        if self.state == PROBE:
            return not self.paused and not self.is_reverted
        return (
            self.state == REPLICATE
            and len(self._inflight) < windows.messages
            and self._inflight_bytes < windows.bytes
        )

    def is_recently_active(self, now_ns: int, timing: Timing) -> bool:
        """Return whether the peer has replied recently."""
        return self.answered and now_ns - self.heard_ns < timing.vote_refusal_ns

    def heard_round(self, number: int) -> None:
        """Handle the reply to a heartbeat. If the heartbeat is newer than the last probe, allow
        another probe."""
        if number > self.paused_round:
            self.paused = False

    def pause(self, last_round: int) -> None:
        """Send no probe until the peer has answered a heartbeat round after `last_round`."""
        self.paused = True
        self.paused_round = last_round

    def sent(self, entries: tuple[Entry, ...], last_round: int) -> None:
        """Record that an append is being sent. `last_round` is the latest heartbeat round."""
        if entries:
            self.delivery.sent = entries[-1].index
        if self.state == PROBE:
            self.pause(last_round)
        elif entries:
            size = sum([entry.size for entry in entries])
            self._inflight.append((entries[-1].index, size))
            self._inflight_bytes += size
            self.next = entries[-1].index + 1

    def accepted(self, index: int, base_index: int) -> bool:
        """Record that the peer has all entries up to `index`. Return whether `match` advanced."""
        has_advanced = index > self.match
        self.match = max(self.match, index)
        self.next = max(self.next, self.match + 1)
        while self._inflight and self._inflight[0][0] <= index:
            self._inflight_bytes -= self._inflight.popleft()[1]
        wanted = base_index if self.snapshot is None else min(base_index, self.snapshot.index)
        if self.state == PROBE or (self.state == SNAPSHOT and self.match >= wanted):
            self._reset_to(REPLICATE, self.match + 1)
        return has_advanced

    def has_lost_entries(self, index: int, round_: int) -> bool:
        """Return whether rejecting an `Append` proves that the peer has lost acknowledged entries.

        `index` and `round_` are the rejected message's `prev_index` and round. The round tells a
        fresh rejection from one that the acknowledgement has overtaken.
        """
        return index <= self.match and round_ > self.match_round

    def mark_reverted(self) -> None:
        """Stop counting the peer's log, and stop sending entries to the peer."""
        self.is_reverted = True
        self.answered = False
        self.match = 0
        self._reset_to(PROBE, 1)

    def refused(self, index: int, next_index: int) -> bool:
        """Handle a rejected `Append`. Return False if the rejection is stale.

        `index` is the rejected message's `prev_index`, and `next_index` is the index to probe next.
        """
        if self.state == PROBE:
            if index != self.next - 1 or index <= self.match:
                return False
            self._reset_to(PROBE, max(self.match + 1, min(index, next_index)))
            return True
        if self.state == REPLICATE and index > self.match:
            self._reset_to(PROBE, self.match + 1)
            return True
        return False

    def become_probe(self) -> None:
        """Probe the peer again, because messages to it may have been lost."""
        self._reset_to(PROBE, self.match + 1)

    def become_snapshot(self, snapshot: Snapshot, now_ns: int) -> None:
        """Record that a snapshot is being sent. Until the peer has it, no entries are sent."""
        self.snapshot = snapshot
        self.snapshot_ns = now_ns
        self.delivery.sent = snapshot.index
        self._reset_to(SNAPSHOT, self.next)

    def _reset_to(self, state: str, next_index: int) -> None:
        self.state = state
        self.next = next_index
        self.paused = False
        self._inflight.clear()
        self._inflight_bytes = 0
