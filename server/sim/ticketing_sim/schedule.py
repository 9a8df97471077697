"""The simulator's event queue and per-machine clocks. The clocks simulate drift."""

import zlib
from collections.abc import Callable
from heapq import heappop, heappush
from random import Random
from typing import Any, TextIO

US = 1_000
MS = 1_000_000
SECOND = 1_000_000_000

RATE_PPM_MAX = 1_000
"""Clocks run up to 0.1 % fast or slow. The protocol allows a difference of 0.2 % between two clocks
(REQ-TICKET-EXPIRY)."""
BAD_RATE_PPM_MAX = 50_000
"""With `--bad-clocks`, clocks run up to 5 % fast or slow, and so are up to 10 % apart."""
_PPM = 1_000_000


class Broken(AssertionError):
    """Raised if an invariant is violated."""


def fail(reason: str) -> None:
    """Raise `Broken`."""
    raise Broken(reason)


class Schedule:
    """Runs events in chronological order.

    Simultaneous events run in the order they were scheduled.
    """

    def __init__(self, trace: TextIO | None = None) -> None:
        self.now_ns = 0
        self.events = 0
        self.events_max = 1 << 62
        """The maximum number of events. A run that exceeds it fails, because it is probably stuck
        in an infinite loop."""
        self.digest = 0
        """A checksum of everything that happened. Identical runs have the same checksum."""
        self._heap: list[tuple[int, int, str, Callable[..., None], tuple[Any, ...]]] = []
        self._order = 0
        self._trace = trace

    def at(self, when_ns: int, name: str, call: Callable[..., None], *arguments: Any) -> None:
        """Call a function at `when_ns`, or immediately if that time has passed."""
        self._order += 1
        heappush(self._heap, (max(when_ns, self.now_ns), self._order, name, call, arguments))

    def after(self, delay_ns: int, name: str, call: Callable[..., None], *arguments: Any) -> None:
        """Call a function after a delay."""
        self.at(self.now_ns + delay_ns, name, call, *arguments)

    def note(self, text: str) -> None:
        """Add a line to the trace, and include it in the digest."""
        self.digest = zlib.crc32(text.encode(), self.digest)
        if self._trace is not None:
            self._trace.write(f"{self.now_ns / SECOND:.6f} {text}\n")

    def run(self, until_ns: int, is_done: Callable[[], bool] | None = None) -> None:
        """Run all events up to `until_ns`, or until `is_done` returns true."""
        heap = self._heap
        while heap and heap[0][0] <= until_ns:
            self.now_ns, order, name, call, arguments = heappop(heap)
            self.events += 1
            if self.events > self.events_max:
                raise Broken(f"a storm: {self.events} events by {self.now_ns / SECOND:.1f} s")
            self.note(f"{name} {order}")
            call(*arguments)
            if is_done is not None and is_done():
                return
        self.now_ns = until_ns


class Clock:
    """A machine's wall clock and monotonic clock.

    Both keep running while the machine's program is suspended.
    """

    def __init__(self, schedule: Schedule, random: Random, ppm_max: int = RATE_PPM_MAX) -> None:
        self._schedule = schedule
        self._random = random
        some = random.randint(-ppm_max, ppm_max)
        self._ppm = random.choice((-ppm_max, ppm_max, some))
        self._base_ns = 0
        self._since_ns = 0
        self._wall_offset_ms = 0
        self.reboot()

    def now_ns(self) -> int:
        """Return the current monotonic time."""
        true_ns = self._schedule.now_ns - self._since_ns
        return self._base_ns + true_ns + true_ns * self._ppm // _PPM

    def true_ns(self, local_ns: int) -> int:
        """Return the global simulation time at which this clock first reaches `local_ns`."""
        shown = local_ns - self._base_ns
        true_ns = shown * _PPM // (_PPM + self._ppm)
        while true_ns + true_ns * self._ppm // _PPM < shown:
            true_ns += 1
        return self._since_ns + true_ns

    def reboot(self) -> None:
        """Restart the monotonic clock from a random value."""
        self._since_ns = self._schedule.now_ns
        self._base_ns = self._random.randrange(1, 10_000) * SECOND

    def wall_ms(self) -> int:
        """Return the wall-clock time, in milliseconds since the Unix epoch."""
        return 1_800_000_000_000 + self._schedule.now_ns // MS + self._wall_offset_ms

    def jump(self, by_ms: int) -> None:
        """Set the wall clock forward or back."""
        self._wall_offset_ms += by_ms
