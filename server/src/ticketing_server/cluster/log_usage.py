"""Keeps a node's log within its limit, by throttling it while a snapshot is late.

The limit applies to the applied entries that no stored snapshot covers. The other entries are
bounded by Raft's windows and the backlog, and no snapshot could free them. See "Why the log has a
limit" in docs/internals/reasons.md.
"""

from collections import deque
from collections.abc import Sequence

from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.protocol import formats_gen as formats
from ticketing_server.raft.messages import Entry

# Thresholds of the log's disk usage, in eighths of its limit.
SNAPSHOT_DUE = 4
SNAPSHOT_LATE = 5
THROTTLED = 6
NEARLY_FULL = 7
FULL = 8

_THROTTLE_HORIZON_NS = 15 * 10**9
"""A throttled log grows at the rate that would use up its free space in this time."""
_MIN_FREE_DIVISOR = 64
"""The rate stops falling once the limit divided by this is free, so that renewals get through."""
_RECORD_BYTES = 64
_GROUP_BYTES = formats.SECTOR_BYTES + 128
"""The most that the log adds to the entries of one write, for its header and padding."""


class LogUsage:
    """Counts the disk space of a node's log."""

    def __init__(self, policy: SnapshotPolicy, file_bytes: int, stored_index: int) -> None:
        """`file_bytes` is the size of the stored snapshot or 0, and `stored_index` ends the log."""
        self.position = 0
        """The disk space of all entries that this process has applied."""
        self.throttled_until_ns = 0
        """The node takes no new entries before this time."""
        self._policy = policy
        self._stored_index = stored_index
        self._group_ends: deque[int] = deque()
        """The last entry of each write that has not been applied yet."""
        self._covered = 0
        self._limit = self._limit_for(file_bytes)

    def _limit_for(self, file_bytes: int) -> int:
        return max(self._policy.log_bytes, 2 * self._policy.files * file_bytes)

    @property
    def free_bytes(self) -> int:
        """How many more bytes the log may take."""
        return max(0, self._limit - (self.position - self._covered))

    @property
    def used_eighths(self) -> int:
        """The disk usage in eighths of the limit, rounded down."""
        return FULL * (self.position - self._covered) // self._limit

    def count(self, entry: Entry) -> None:
        """Count an applied entry."""
        self.position += entry.size + _RECORD_BYTES
        if entry.index <= self._stored_index:
            # An earlier process may have written each entry alone.
            self.position += _GROUP_BYTES
        while self._group_ends and self._group_ends[0] <= entry.index:
            self._group_ends.popleft()
            self.position += _GROUP_BYTES

    def cover(self, position: int, file_bytes: int) -> None:
        """Record that a snapshot is stored, which was begun at this `position`."""
        self._covered = position
        self.throttled_until_ns = 0
        # If the table has shrunk, the entries since the snapshot must not exceed the new limit.
        kept = min(self._limit, 2 * (self.position - position))
        self._limit = max(self._limit_for(file_bytes), kept)

    def saved(self, entries: Sequence[Entry], now_ns: int) -> None:
        """Note a write. If the log is throttled, delay the next one in proportion to its size."""
        self._group_ends.append(entries[-1].index)
        if self.used_eighths >= THROTTLED:
            size = _GROUP_BYTES + sum(entry.size + _RECORD_BYTES for entry in entries)
            free_bytes = max(self.free_bytes, self._limit // _MIN_FREE_DIVISOR)
            self.throttled_until_ns = (
                max(self.throttled_until_ns, now_ns) + size * _THROTTLE_HORIZON_NS // free_bytes
            )
