"""Tests that the work in an `async with` block hears of a loss, or that the client says why not."""

import asyncio
import sys
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
import ticketing
from ticketing.testing import FakeClient
from ticketing_server.testing import ServerThread
from waiting import LONG, assert_empty

from tools.testing.code_blocks import code_blocks

UNHEARD = "the task that entered its block has ended, so the block can't be cancelled"
UNEXPLAINED = "was cancelled without a LostError"


class Locks:
    """A real or a fake client, whose tickets for the key `k` the test can take away."""

    def __init__(self, client: Any) -> None:
        self.client = client

    async def lose(self) -> None:
        if isinstance(self.client, FakeClient):
            self.client.lose("k")
        else:
            await self.client.close()


type Scenario = Callable[[Locks], Coroutine[Any, Any, None]]
type Play = Callable[[Scenario], list[str]]


@pytest.fixture(params=["real", "fake"])
def play(
    request: pytest.FixtureRequest, server: ServerThread, caplog: pytest.LogCaptureFixture
) -> Play:
    """Run a scenario, and return the warnings that it causes."""

    async def main(scenario: Scenario) -> None:
        client = FakeClient() if request.param == "fake" else ticketing.connect(server.url)
        async with asyncio.timeout(LONG), client:
            await scenario(Locks(client))

    def run(scenario: Scenario) -> list[str]:
        asyncio.run(main(scenario))
        return caplog.messages

    return run


async def start(work: Callable[[asyncio.Event], Coroutine[Any, Any, None]]) -> asyncio.Task[None]:
    """Start a task, and wait until it sets the event."""
    is_working = asyncio.Event()
    task = asyncio.create_task(work(is_working), name="worker")
    await is_working.wait()
    return task


async def rows(locks: Locks) -> AsyncGenerator[int]:
    async with locks.client.acquire("k"):
        yield 1


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.usefixtures("close_releases")
def test_a_loss_that_cannot_reach_the_block_is_logged(play: Play, is_cancelled: bool) -> None:
    """REQ-SCOPE-UNHEARD REQ-SCOPE-NOMASK: `gather` enters the block in a task of its own."""

    async def scenario(locks: Locks) -> None:
        async def work(is_working: asyncio.Event) -> None:
            async with AsyncExitStack() as stack:
                await asyncio.gather(stack.enter_async_context(locks.client.acquire("k")))
                is_working.set()
                await may_end.wait()

        may_end = asyncio.Event()
        task = await start(work)
        await locks.lose()
        await asyncio.sleep(0)
        (task.cancel if is_cancelled else may_end.set)()
        with pytest.raises(asyncio.CancelledError if is_cancelled else ticketing.LostError):
            await task

    (warning,) = play(scenario)
    assert UNHEARD in warning
    assert "'k'" in warning


@pytest.mark.parametrize("is_closed", [False, True])
@pytest.mark.usefixtures("close_releases")
def test_the_cancellation_of_a_generators_consumer_is_explained(
    play: Play, is_closed: bool
) -> None:
    """REQ-SCOPE-UNHEARD: the cancellation doesn't pass through the generator's block."""

    async def scenario(locks: Locks) -> None:
        async def work(is_working: asyncio.Event) -> None:
            async with aclosing(generator) if is_closed else AsyncExitStack():
                async for _ in generator:
                    is_working.set()
                    await asyncio.Event().wait()

        generator = rows(locks)
        task = await start(work)
        await locks.lose()
        with pytest.raises(asyncio.CancelledError, match="the ticket is lost"):
            await task
        await generator.aclose()

    (warning,) = play(scenario)
    assert f"task 'worker' {UNEXPLAINED}" in warning
    assert "'k'" in warning


@pytest.mark.usefixtures("close_releases")
def test_a_task_that_gave_its_block_to_another_learns_why_it_is_cancelled(play: Play) -> None:
    """REQ-SCOPE-UNHEARD: the task that leaves the block gets the LostError."""

    async def scenario(locks: Locks) -> None:
        async def work(is_working: asyncio.Event) -> None:
            await anext(generator)
            is_working.set()
            await asyncio.Event().wait()

        generator = rows(locks)
        task = await start(work)
        await locks.lose()
        await asyncio.wait([task])
        with pytest.raises(ticketing.LostError):
            await anext(generator)

    (warning,) = play(scenario)
    assert UNEXPLAINED in warning


@pytest.mark.usefixtures("close_releases")
def test_a_block_in_a_context_manager_is_cancelled_and_raises(play: Play) -> None:
    """REQ-SCOPE-CANCELBODY: FastAPI runs a dependency that yields in this way."""

    async def scenario(locks: Locks) -> None:
        @asynccontextmanager
        async def dependency() -> AsyncIterator[None]:
            async with locks.client.acquire("k"):
                yield

        async def work(is_working: asyncio.Event) -> None:
            async with AsyncExitStack() as stack:
                await stack.enter_async_context(dependency())
                is_working.set()
                await asyncio.Event().wait()

        task = await start(work)
        await locks.lose()
        with pytest.raises(ticketing.LostError):
            await task
        assert task.cancelling() == 0

    assert play(scenario) == []


def test_the_readmes_thread_keeps_its_key_when_its_task_is_cancelled(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_begun, may_end = threading.Event(), threading.Event()

    def build_report(_token: int) -> None:
        has_begun.set()
        may_end.wait(LONG)

    reports = ModuleType("reports")
    reports.__dict__["build_report"] = build_report
    monkeypatch.setitem(sys.modules, "reports", reports)
    monkeypatch.setenv("TICKETING_URL", server.url)
    readme = (Path(__file__).parents[1] / "README.md").read_text("utf-8")
    source = code_blocks(readme.partition("### Work in a thread\n")[2], "python")[0]
    page: dict[str, Any] = {}
    exec(source, page)

    async def main() -> None:
        task = asyncio.create_task(page["handle_request"]())
        assert await asyncio.to_thread(has_begun.wait, LONG)
        task.cancel()
        await asyncio.wait([task])
        try:
            assert page["client"].try_acquire("report") is None
        finally:
            may_end.set()

    with page["client"]:
        asyncio.run(main())
        assert_empty(server)
