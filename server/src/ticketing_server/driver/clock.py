"""The server's clock."""

import sys
import time
from collections.abc import Callable
from functools import partial
from threading import Lock

_COMPARE_NS = 10_000_000
"""How often the clocks are compared. chrony's fastest slew gains less than 1 ms in this time."""


def without_gains(read: Callable[[int], int]) -> Callable[[], int]:
    """Return Linux's boot clock, less what it gains while a time daemon runs it fast.

    The raw clock alone won't do. It stops during a suspend, and would outrun the clients whose
    clocks are slowed together with the server's.
    """
    boot, slewed, raw = time.CLOCK_BOOTTIME, time.CLOCK_MONOTONIC, time.CLOCK_MONOTONIC_RAW
    # Until the boot clock reaches the first value, subtract the second, but return at least the
    # third. They change together, so that most calls need no lock.
    period = (0, 0, 0)
    lead_ns = sys.maxsize
    lock = Lock()

    def compare(now_ns: int) -> tuple[int, int, int]:
        nonlocal period, lead_ns
        with lock:
            due_ns, gained_ns, least_ns = period
            if now_ns >= due_ns:
                # The process may be interrupted between two readings, so they only give bounds for
                # the slewed clock's lead. A change counts once it is certain.
                before_ns, raw_ns, after_ns = read(slewed), read(raw), read(slewed)
                gain_ns = max(0, before_ns - raw_ns - lead_ns)
                lead_ns = min(lead_ns + gain_ns, after_ns - raw_ns)
                least_ns = max(least_ns, due_ns - gained_ns)
                period = (now_ns + _COMPARE_NS, gained_ns + gain_ns, least_ns)
            return period

    def clock_ns() -> int:
        now_ns = read(boot)
        due_ns, gained_ns, least_ns = period
        if now_ns >= due_ns:
            _, gained_ns, least_ns = compare(now_ns)
        now_ns -= gained_ns
        return now_ns if now_ns > least_ns else least_ns

    return clock_ns


clock_ns: Callable[[], int]
"""Returns the monotonic time in nanoseconds. Thread-safe.

Uses a clock that keeps running while the machine is suspended, if the system has one.
"""
if sys.platform == "win32":
    # The commands must load on Windows, to say that they don't run there.
    clock_ns = time.monotonic_ns
elif sys.platform == "linux":
    clock_ns = without_gains(time.clock_gettime_ns)
else:
    clock_ns = partial(time.clock_gettime_ns, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
