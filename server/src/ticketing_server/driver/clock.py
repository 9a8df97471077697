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
    gained_ns = due_ns = last_ns = 0
    lead_ns = sys.maxsize
    lock = Lock()

    def clock_ns() -> int:
        nonlocal gained_ns, due_ns, last_ns, lead_ns
        with lock:
            now_ns = read(boot)
            if now_ns >= due_ns:
                # The process may be interrupted between two readings, so they only give bounds for
                # the slewed clock's lead. A change counts once it is certain.
                before_ns, raw_ns, after_ns = read(slewed), read(raw), read(slewed)
                gain_ns = max(0, before_ns - raw_ns - lead_ns)
                gained_ns += gain_ns
                lead_ns = min(lead_ns + gain_ns, after_ns - raw_ns)
                due_ns = now_ns + _COMPARE_NS
            if now_ns - gained_ns > last_ns:
                last_ns = now_ns - gained_ns
            return last_ns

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
