"""The time limits of these tests, and the waits that they bound."""

import asyncio
import os
import time
from collections.abc import Callable, Coroutine
from typing import Any

from ticketing_server.serve import Service
from ticketing_server.testing import ServerThread

UNIT = float(os.environ.get("TEST_TIME_SCALE") or 1)
"""The unit of real time in these tests, in seconds. Raise TEST_TIME_SCALE on a slow machine."""

LONG = 30 * UNIT
"""How many seconds to wait for an expected event. The limit is generous in case the machine is
busy."""


def run(
    main: Callable[..., Coroutine[Any, Any, Any]],
    *args: Any,
    loop_factory: Callable[[], asyncio.AbstractEventLoop] | None = None,
) -> Any:
    """Run a test's coroutine with a timeout."""

    async def bounded() -> Any:
        async with asyncio.timeout(4 * LONG):
            return await main(*args)

    return asyncio.run(bounded(), loop_factory=loop_factory)


def revoke(server: ServerThread, key: str, token: int) -> None:
    """End a ticket as an operator would, so that a test needn't wait for a lease to run out."""

    def force_release(service: Service) -> bool:
        service.server.begin_turn()
        return service.server.dispatcher.force_release(key.encode(), token)

    assert server.call(force_release)


def assert_empty(server: ServerThread) -> None:
    """Wait until the server has no waiters or tickets. Fail on timeout."""
    give_up = time.monotonic() + LONG
    while True:
        counters = server.counters()
        left = (
            counters.tickets,
            counters.waiters_attached,
            counters.waiters_detached,
            counters.waiters_held_back,
        )
        if not any(left):
            return
        assert time.monotonic() < give_up, f"tickets, waiters left: {left}"
        time.sleep(0.005)
