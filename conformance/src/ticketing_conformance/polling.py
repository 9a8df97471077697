"""Lets a test wait for a condition that it can only poll."""

import asyncio
import time
from collections.abc import Callable

from ticketing_conformance.time_scale import TIME_SCALE

WAIT_S = 60.0 * TIME_SCALE
"""How long to wait for something that must happen. Only a failing test waits this long."""


def eventually[T](
    find: Callable[[], T | None],
    what: str | Callable[[], object] = "the condition",
    wait_s: float = WAIT_S,
    *,
    every_s: float = 0.02,
) -> T:
    """Call `find` until it returns a true value, and return that value.

    After `wait_s`, raise an AssertionError that names `what`. If `what` is a function, it is called
    only then, so it can quote a log. A caller that passes `wait_s` multiplies it by TIME_SCALE.
    An exception from `find` ends the wait at once.
    """
    give_up_s = time.monotonic() + wait_s
    while not (found := find()):
        if time.monotonic() > give_up_s:
            raise _timed_out(what, wait_s)
        time.sleep(every_s)
    return found


async def eventually_async[T](
    find: Callable[[], T | None],
    what: str | Callable[[], object] = "the condition",
    wait_s: float = WAIT_S,
    *,
    every_s: float = 0.005,
) -> T:
    """Wait as `eventually` does, but let the event loop run in between."""
    give_up_s = time.monotonic() + wait_s
    while not (found := find()):
        if time.monotonic() > give_up_s:
            raise _timed_out(what, wait_s)
        await asyncio.sleep(every_s)
    return found


def _timed_out(what: str | Callable[[], object], wait_s: float) -> AssertionError:
    return AssertionError(f"still waiting after {wait_s:g} s: {what() if callable(what) else what}")
