"""The server's clock."""

import sys
import time
from functools import partial

if sys.platform == "win32":
    # The commands must load on Windows, to say that they don't run there.
    clock_ns = time.monotonic_ns
else:
    clock_ns = partial(time.clock_gettime_ns, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
    """Returns the monotonic time in nanoseconds.

    Uses a clock that keeps running while the machine is suspended, if the system has one.
    """
