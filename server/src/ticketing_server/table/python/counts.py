"""Building blocks for the lock table's metrics. The counters themselves are in `state`."""

from collections import defaultdict

from ticketing_server.table.reports import Histogram

SECONDS = 1_000_000_000
_BOUNDS = tuple(
    int(seconds * SECONDS)
    for seconds in (
        0.001,
        0.0025,
        0.005,
        0.01,
        0.025,
        0.05,
        0.1,
        0.25,
        0.5,
        1,
        2.5,
        5,
        10,
        30,
        60,
        300,
    )
)


def new_histogram() -> Histogram:
    """Return an empty histogram for wait or hold times."""
    return Histogram(_BOUNDS, [0] * (len(_BOUNDS) + 1))


class QueueLengths(defaultdict[int, int]):
    """Tracks how many queues there are of each length.

    This gives the maximum length without scanning every queue. When a queue's length changes,
    increment the count for the new length and decrement the count for the old one.
    """

    def __init__(self) -> None:
        super().__init__(int)

    @property
    def longest(self) -> int:
        """The length of the longest queue."""
        for length in [length for length, queues in self.items() if not queues]:
            del self[length]
        return max(self, default=0)
