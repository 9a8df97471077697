"""Keeps all request and ticket deadlines in one heap, so that one timer is enough."""

import heapq
import itertools
from typing import Protocol

NS_PER_MS = 1_000_000
NS_PER_S = 1_000_000_000

TURN_NS = 100 * NS_PER_MS
"""A timer that is later than this shows a stall. Each turn between stalls counts for this long, so
timeouts also end in a program that is always busy."""


class Timed(Protocol):
    """An object that can have a deadline."""

    due_ns: int | None
    stalled_before_ns: int
    """The total of the stalls when the deadline was set."""


class Deadlines:
    """A heap of deadlines.

    When an object gets a new deadline, its old heap entry is ignored.

    Most deadlines are cancelled long before they expire, so new deadlines are buffered.
    The buffer is merged into the heap only when it may contain the next deadline.
    """

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Timed]] = []
        self._numbers = itertools.count()
        self._entries_max = 0
        self._new: dict[Timed, int] = {}
        self._new_from_ns = 0
        """A lower bound on the deadlines in `_new`."""
        self.stalled_ns = 0
        """The total time in which the client couldn't run."""

    def set(self, timed: Timed, due_ns: int | None) -> None:
        """Set or replace an object's deadline, or clear it if `due_ns` is None."""
        if timed.due_ns is not None:
            self._new.pop(timed, None)
        timed.due_ns = due_ns
        if due_ns is not None:
            if due_ns < self._new_from_ns or not self._new:
                self._new_from_ns = due_ns
            self._new[timed] = due_ns
            timed.stalled_before_ns = self.stalled_ns

    def catch_up(self, timed: Timed, due_ns: int, now_ns: int) -> bool:
        """Give an expired timeout up to a second that stalls took, and return whether it got any.

        Without that limit, blocking steps of a second would make every timeout ten times as long.
        """
        left_ns = due_ns + self.stalled_ns - timed.stalled_before_ns - now_ns
        if left_ns > 0:
            self.set(timed, now_ns + min(left_ns, NS_PER_S))
        return left_ns > 0

    def _purge_stale_entries(self) -> None:
        """Purge cancelled and replaced deadlines, so that they don't pile up in the heap."""
        valid = {entry[2]: entry for entry in self._heap if entry[2].due_ns == entry[0]}
        self._heap = list(valid.values())
        heapq.heapify(self._heap)
        self._entries_max = 4 * len(valid) + 64

    def next_ns(self) -> int | None:
        """Return the earliest deadline, or None if there is none."""
        if len(self._heap) > self._entries_max:
            self._purge_stale_entries()
        heap = self._heap
        while heap and heap[0][2].due_ns != heap[0][0]:
            heapq.heappop(heap)
        if not heap or self._new_from_ns < heap[0][0]:
            for timed, due_ns in self._new.items():
                heapq.heappush(heap, (due_ns, next(self._numbers), timed))
            self._new.clear()
        return heap[0][0] if heap else None

    def pop_due(self, now_ns: int) -> Timed | None:
        """Remove the earliest expired deadline, and return the object it belongs to.

        Return None if no deadline has expired.
        """
        due = self.next_ns()
        if due is None or due > now_ns:
            return None
        timed = heapq.heappop(self._heap)[2]
        self.set(timed, None)
        return timed
