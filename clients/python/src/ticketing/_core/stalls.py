"""Gives timeouts back the time in which the client couldn't run."""

from __future__ import annotations

from collections import deque

from ticketing._core.deadlines import NS_PER_MS, NS_PER_S, Deadlines, Timed

TURN_NS = 100 * NS_PER_MS
"""A timer that is later than this shows a stall. Each turn between stalls counts for this long, so
timeouts also end in a program that is always busy."""

_LAST_NS = NS_PER_S
"""The last part of a timeout, which passes only while the client runs."""


class Stalls:
    """Remembers the latest stalls, and postpones the timeouts that they cut short."""

    def __init__(self, deadlines: Deadlines) -> None:
        self._deadlines = deadlines
        self._spans: deque[tuple[int, int]] = deque(maxlen=2 * _LAST_NS // TURN_NS)
        self._postponed: dict[Timed, tuple[int, int]] = {}
        """The original and the current deadline of each timeout that was postponed."""

    def add(self, start_ns: int, end_ns: int) -> None:
        """Record that the client couldn't run during this time."""
        self._spans.append((start_ns, end_ns))
        self._postponed = {
            timed: times for timed, times in self._postponed.items() if timed.due_ns == times[1]
        }

    def postpone(self, timed: Timed, due_ns: int, now_ns: int) -> bool:
        """Set a timeout that has just expired again if it lost time, and return whether it did."""
        first_ns, until_ns = self._postponed.pop(timed, (due_ns, due_ns))
        if until_ns != due_ns:
            first_ns = due_ns
        since_ns, until_ns = first_ns - _LAST_NS, first_ns
        for start_ns, end_ns in self._spans:
            if start_ns < until_ns and end_ns > since_ns:
                until_ns += end_ns - max(start_ns, since_ns)
        if until_ns <= now_ns:
            return False
        self._postponed[timed] = first_ns, until_ns
        self._deadlines.set(timed, until_ns)
        return True
