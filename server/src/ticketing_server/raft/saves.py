"""Tracks pending disk writes (saves), and records which entries are safely on disk.

Saves are numbered and synced in order, so the driver only has to report the number of the last one
that it synced. While a save is overwriting an entry, that entry isn't considered safe, even if its
contents are unchanged.
"""

from collections import deque
from typing import NamedTuple

from ticketing_server.raft.messages import Entry, HardState, Snapshot


class Save(NamedTuple):
    """Data to write to disk. The driver calls `synced(number)` once all of the data is on disk."""

    number: int
    hard_state: HardState | None
    """The term and vote to store, or None if they haven't changed."""
    snapshot: Snapshot | None
    """A snapshot from the leader, if any. It replaces all previously saved entries."""
    entries: tuple[Entry, ...]
    """The entries to write.

    They replace any existing entries at or after the first new entry's index.
    """


class _Pending(NamedTuple):
    number: int
    first: int
    last: int
    begun_ns: int


class Saves:
    """Assigns sequence numbers to disk writes, and tracks which have been synced."""

    def __init__(self, stable_index: int) -> None:
        """`stable_index` is the index of the last entry that was read from disk."""
        self.stable_index = stable_index
        """All log entries up to this index are on disk."""
        self.submitted = 0
        """The sequence number of the last write issued to the driver."""
        self.done = 0
        """The sequence number of the last write that is on disk."""
        self._pending: deque[_Pending] = deque()

    def waited_ns(self, now_ns: int) -> int:
        """Return the age of the oldest pending write, or 0 if no write is pending."""
        return now_ns - self._pending[0].begun_ns if self._pending else 0

    def submit(
        self,
        hard_state: HardState | None,
        snapshot: Snapshot | None,
        entries: tuple[Entry, ...],
        now_ns: int,
    ) -> Save:
        """Create a `Save` with the next sequence number."""
        self.submitted += 1
        first = self.stable_index + 1
        last = self.stable_index
        if entries:
            first, last = entries[0].index, entries[-1].index
        if snapshot is not None:
            first, last = snapshot.index, max(snapshot.index, last if entries else 0)
        self.stable_index = min(self.stable_index, first - 1)
        writes = bool(entries) or snapshot is not None
        self._pending.append(
            _Pending(self.submitted, first if writes else 0, last if writes else 0, now_ns)
        )
        return Save(self.submitted, hard_state, snapshot, entries)

    def synced(self, number: int) -> None:
        """Record that all writes up to sequence number `number` are on disk.

        Raise `ValueError` if no write with this number has been issued.
        """
        if number > self.submitted:
            raise ValueError(f"save {number} was never requested; the last one is {self.submitted}")
        self.done = max(self.done, number)
        reached = self.stable_index
        while self._pending and self._pending[0].number <= number:
            save = self._pending.popleft()
            if save.last:
                reached = save.last
        for save in self._pending:
            if save.last:
                reached = min(reached, save.first - 1)
        self.stable_index = reached
