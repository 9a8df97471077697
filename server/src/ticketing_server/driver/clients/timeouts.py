"""Keeps the time in which the server couldn't run from counting against the other side.

A server stalls if its process is stopped, its machine is paused, or a call blocks its event loop.
"""

import asyncio
from collections.abc import Callable

TICK_S = 1.0
"""While a timeout is running, the server wakes up at least this often."""
GAP_S_MAX = 1.5
"""The most that the time between two wake-ups counts for. The rest of a longer gap is a stall."""
_POLL_S = 0.001
"""The shortest delay during which both event loops poll their sockets."""


class Timeout:
    """Calls a function after `limit_s`, not counting stalls, unless it is cancelled first.

    The event loop reads its sockets once more before the call.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, limit_s: float, expire: Callable[[], object]
    ) -> None:
        self._loop = loop
        self._wait(limit_s, expire)

    def cancel(self) -> None:
        """Stop the timeout. Do nothing if it has expired."""
        self._timer.cancel()

    def _wait(self, left_s: float, expire: Callable[[], object]) -> None:
        loop = self._loop
        if left_s < _POLL_S:
            self._timer: asyncio.TimerHandle = loop.call_later(_POLL_S, expire)
        else:
            delay_s = min(left_s, TICK_S)
            self._timer = loop.call_later(delay_s, self._tick, loop.time(), left_s, expire)

    def _tick(self, since_s: float, left_s: float, expire: Callable[[], object]) -> None:
        self._wait(left_s - min(self._loop.time() - since_s, GAP_S_MAX), expire)
