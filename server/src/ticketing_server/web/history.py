"""Records recent server activity for the console's charts."""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ticketing_server.dispatcher.interface import Counters
from ticketing_server.table.reports import Histogram

INTERVAL_S = 5.0
SAMPLES_MAX = 181
"""The number of samples to keep, enough to cover 15 minutes."""
WAIT_SAMPLES = 12
"""The number of sampling intervals in the one-minute window for wait time statistics.

A shorter window would contain too little data and make the charts noisy.
"""


@dataclass(frozen=True, slots=True)
class Sample:
    """A point-in-time sample of the counters that the charts need."""

    time_s: float
    requests: int
    grants: int
    tickets: int
    waiters: int
    waits: tuple[int, ...]
    """A histogram of how long successful acquire requests waited, as one count per bucket."""


class History:
    """The samples from the last 15 minutes."""

    def __init__(self) -> None:
        self._samples: deque[Sample] = deque(maxlen=SAMPLES_MAX)
        self._bounds_ns: tuple[int, ...] = ()
        self._fields: dict[str, Any] | None = None
        """The result of `fields`, cached until the next sample.

        Calculating it takes a few milliseconds.
        """

    def add(self, now_s: float, counters: Counters) -> None:
        """Add a sample. Call this method every `INTERVAL_S` seconds."""
        waits = counters.wait.get("granted", Histogram((), [0]))
        self._bounds_ns = waits.bounds_ns
        self._fields = None
        self._samples.append(
            Sample(
                now_s,
                sum(counters.requests.values()),
                counters.grants_immediate + counters.grants_handoff,
                counters.tickets,
                counters.waiters_attached + counters.waiters_held_back + counters.waiters_detached,
                tuple(waits.counts),
            )
        )

    def fields(self) -> dict[str, Any]:
        """Return one list per chart series, oldest value first.

        Unknown values are None. A wait time is unknown if nobody waited, and a rate is unknown if
        the counters were reset. A wait time is a pair of bounds; see `quantile`.
        """
        if self._fields is None:
            self._fields = self._calculate()
        return self._fields

    def _calculate(self) -> dict[str, Any]:
        samples = list(self._samples)
        later = range(1, len(samples))
        waits = [self._waits(samples[max(0, at - WAIT_SAMPLES)], samples[at]) for at in later]
        return {
            "interval_s": INTERVAL_S,
            "requests_per_s": [_rate(samples, at, "requests") for at in later],
            "grants_per_s": [_rate(samples, at, "grants") for at in later],
            "tickets": [samples[at].tickets for at in later],
            "waiters": [samples[at].waiters for at in later],
            "wait_p50_s": [quantile(self._bounds_ns, counts, 0.5) for counts in waits],
            "wait_p99_s": [quantile(self._bounds_ns, counts, 0.99) for counts in waits],
        }

    def _waits(self, first: Sample, last: Sample) -> list[int]:
        if len(first.waits) != len(last.waits):
            return []
        return [after - before for before, after in zip(first.waits, last.waits, strict=True)]


def _rate(samples: Sequence[Sample], at: int, name: str) -> float | None:
    before, after = samples[at - 1], samples[at]
    count = getattr(after, name) - getattr(before, name)
    seconds = after.time_s - before.time_s
    return round(count / seconds, 2) if count >= 0 and seconds > 0 else None


def quantile(
    bounds_ns: Sequence[int], counts: Sequence[int], share: float
) -> tuple[float, float | None] | None:
    """Return the bounds, in seconds, of the histogram's bucket that contains a quantile.

    Return None if the histogram is empty. The last bucket's upper bound is None.
    """
    total = sum(counts)
    if total <= 0 or min(counts) < 0:
        return None
    below = 0
    lower_s = 0.0
    for bound_ns, count in zip(bounds_ns, counts, strict=False):
        below += count
        if below >= share * total:
            return lower_s, bound_ns / 1e9
        lower_s = bound_ns / 1e9
    return lower_s, None
