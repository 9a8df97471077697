"""Fixtures for the driver's tests."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from tests.driver.loop_server import RUNNERS
from tests.patience import WAIT_S as PATIENCE_S


@pytest.fixture(params=sorted(RUNNERS))
def run(request: pytest.FixtureRequest) -> Callable[[Awaitable[None]], None]:
    """Return a function that runs a coroutine on the loop under test, with a timeout."""

    def run(body: Awaitable[None]) -> None:
        async def bounded() -> None:
            await asyncio.wait_for(body, 3 * PATIENCE_S)

        RUNNERS[request.param](bounded())

    return run
