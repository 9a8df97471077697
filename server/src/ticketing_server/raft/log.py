"""The in-memory part of a node's log.

The log begins after the *base* index. Earlier entries have been dropped, because a snapshot covers
them. `saves` tracks which entries are on disk.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter

from ticketing_server.raft.messages import Entry

_term = attrgetter("term")


class Log:
    """A contiguous range of log entries, from `base_index` + 1 to `last_index`.

    Invariants: indexes have no gaps, and terms never decrease, from the base onwards.
    """

    def __init__(
        self,
        base_index: int = 0,
        base_term: int = 0,
        base_stamp: int = 0,
        entries: Iterable[Entry] = (),
    ) -> None:
        """Create a log that starts after `base_index`.

        Raise `ValueError` if the entries don't continue from that index.
        """
        self.base_index = base_index
        self.base_term = base_term
        self._base_stamp = base_stamp
        self._entries: list[Entry] = []
        self.last_index = base_index
        """The index of the last entry, or `base_index` if the log is empty."""
        self.last_term = base_term
        self.last_stamp = base_stamp
        """The cluster time at `last_index`."""
        self.append(entries)

    def term(self, index: int) -> int | None:
        """Return the term of the entry at `index`.

        Return None if `index` is below `base_index` or above `last_index`.
        """
        if index == self.last_index:
            return self.last_term
        if index == self.base_index:
            return self.base_term
        position = index - self.base_index - 1
        return self._entries[position].term if 0 <= position < len(self._entries) else None

    def stamp(self, index: int) -> int:
        """Return an entry's cluster time.

        `index` must be between `base_index` and `last_index`.
        """
        if index == self.base_index:
            return self._base_stamp
        return self._entries[index - self.base_index - 1].stamp

    def slice(
        self, first: int, last: int | None = None, limit_bytes: int | None = None
    ) -> tuple[Entry, ...]:
        """Return the entries from `first` to `last` (by default, the end of the log).

        `limit_bytes` optionally caps their total size, but a non-empty range always yields at least
        one entry.
        """
        if first <= self.base_index:
            raise ValueError(f"entry {first} is compacted, the base is {self.base_index}")
        begin = first - self.base_index - 1
        end = None if last is None else max(begin, last - self.base_index)
        if limit_bytes is None or first == self.last_index:
            return tuple(self._entries[begin:end])
        end = len(self._entries) if end is None else min(end, len(self._entries))
        stop = begin
        size = 0
        while stop < end:
            size += self._entries[stop].size
            if size > limit_bytes and stop > begin:
                break
            stop += 1
        return tuple(self._entries[begin:stop])

    def append(self, entries: Iterable[Entry]) -> None:
        """Append entries. Raise `ValueError` if their indexes or terms are out of order."""
        for entry in entries:
            if entry.index != self.last_index + 1 or entry.term < self.last_term:
                raise ValueError(
                    f"entry {entry.index} of term {entry.term} doesn't follow "
                    f"{self.last_index} of term {self.last_term}"
                )
            self._entries.append(entry)
            self.last_index = entry.index
            self.last_term = entry.term
            self.last_stamp = entry.stamp

    def truncate(self, index: int) -> None:
        """Remove all entries from `index` onwards."""
        if index <= self.base_index:
            raise ValueError(f"can't truncate at {index}, the base is {self.base_index}")
        del self._entries[index - self.base_index - 1 :]
        self.last_index = self.base_index + len(self._entries)
        self.last_term = self._entries[-1].term if self._entries else self.base_term
        self.last_stamp = self.stamp(self.last_index)

    def compact(self, index: int) -> None:
        """Drop the entries up to `index`, which becomes the new `base_index`.

        Do nothing if they have already been dropped.
        """
        if index <= self.base_index:
            return
        term = self.term(index)
        if term is None:
            raise ValueError(f"can't compact to {index}, the last entry is {self.last_index}")
        stamp = self.stamp(index)
        del self._entries[: index - self.base_index]
        self.base_index = index
        self.base_term = term
        self._base_stamp = stamp

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether another log is at least as up to date as this one.

        `last_index` and `last_term` describe the other log's last entry.
        """
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def first_conflict(self, entries: Sequence[Entry]) -> int | None:
        """Find the first of `entries` that isn't in this log, and return its log index.

        Return None if the log contains all of them. Entries are compared by index and term.
        """
        for entry in entries:
            if self.term(entry.index) != entry.term and entry.index > self.base_index:
                return entry.index
        return None

    def last_at_most(self, index: int, term: int) -> int:
        """Find the last entry at or before `index` whose term is no higher than `term`.

        Return that entry's index. If another log has an entry from `term` at `index`, the two logs
        can't match beyond the returned index. If `index` is below `base_index`, it is returned
        unchanged, because its term is unknown.
        """
        if index <= self.base_index:
            return index
        position = bisect_right(self._entries, term, key=_term)
        return min(index, self.base_index + position)
