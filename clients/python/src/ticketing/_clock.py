"""The client's monotonic clock.

If the platform supports it, the clock keeps running while the machine is suspended.
"""

import functools
import sys
import time
from collections.abc import Callable


def _choose() -> int | None:
    if hasattr(time, "CLOCK_BOOTTIME"):
        return time.CLOCK_BOOTTIME
    if sys.platform == "darwin" and hasattr(time, "CLOCK_MONOTONIC"):
        return time.CLOCK_MONOTONIC  # on macOS, it includes suspended time; time.monotonic doesn't
    return None


def _make_clock() -> Callable[[], int]:
    clock = _choose()
    if clock is None:
        return time.monotonic_ns
    return functools.partial(time.clock_gettime_ns, clock)


now_ns = _make_clock()
"""Returns the current time in nanoseconds, from the clock used for leases."""


def monotonic() -> float:
    """Return the current time in seconds, on the same clock as `Ticket.expires_at`. Thread-safe."""
    return now_ns() / 1_000_000_000
