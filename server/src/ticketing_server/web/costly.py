"""Caches expensive results, so that frequent requests don't slow down the server."""

import time
from collections.abc import Callable

CHEAP_S = 0.002
FRESH_FOR_COSTS = 50


class Costly[T]:
    """Calls `make`, and caches the result if it was expensive to compute.

    A call is expensive if it uses more than `CHEAP_S` seconds of CPU time. The cache lifetime is
    that CPU time multiplied by `FRESH_FOR_COSTS`, which limits expensive calls to 2 % of the event
    loop's time. Other results are not cached. Not thread-safe.
    """

    def __init__(
        self,
        make: Callable[[], T],
        clock_s: Callable[[], float] = time.monotonic,
        cpu_clock_s: Callable[[], float] = time.thread_time,
    ) -> None:
        """`clock_s` is a monotonic clock; `cpu_clock_s` returns this thread's CPU time."""
        self._make = make
        self._clock_s = clock_s
        self._cpu_clock_s = cpu_clock_s
        self._made: list[T] = []
        self._stale_s = float("-inf")

    def __call__(self) -> T:
        """Return the cached result if it is still fresh, or else compute a new one."""
        now_s = self._clock_s()
        if not self._made or now_s >= self._stale_s:
            begun_s = self._cpu_clock_s()
            self._made = [self._make()]
            cost_s = self._cpu_clock_s() - begun_s
            self._stale_s = now_s + (cost_s * FRESH_FOR_COSTS if cost_s > CHEAP_S else 0.0)
        return self._made[0]
