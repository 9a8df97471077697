"""Tests what happens to a ticket that the program drops without releasing it."""

import asyncio
import gc
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from typing import Any

import pytest
import ticketing
import ticketing.sync
from ticketing_server.testing import ServerThread
from waiting import LONG, UNIT, assert_empty, run

DROPPED = "the program dropped the ticket for 'k'"


async def notice_drops(client: ticketing.Client) -> None:
    """Return when the client has dealt with all tickets that the program has dropped."""
    await asyncio.sleep(0)  # The loop holds a reference to its current step.
    gc.collect()
    client._driver.wake()
    await client.ping()


@pytest.mark.parametrize("call", ["try_acquire", "acquire"])
@pytest.mark.usefixtures("close_releases")
def test_work_under_a_dropped_ticket_keeps_its_key(
    server: ServerThread, caplog: pytest.LogCaptureFixture, call: str
) -> None:
    """REQ-TICKET-REACH: `if client.try_acquire(key):` drops the ticket before its first line."""
    with ticketing.sync.connect(server.url, lease=10 * LONG) as client:
        assert getattr(client, call)("k")
        client.ping()
        assert client.try_acquire("k") is None
    assert DROPPED in caplog.text
    assert_empty(server)


async def drop_at_once(client: ticketing.Client) -> None:
    assert await client.try_acquire("k")


async def drop_with_a_task(client: ticketing.Client) -> None:
    await asyncio.wait([asyncio.create_task(client.acquire("k"))])


@pytest.mark.parametrize("drop", [drop_at_once, drop_with_a_task])
@pytest.mark.usefixtures("close_releases")
def test_async_work_under_a_dropped_ticket_keeps_its_key(
    server: ServerThread,
    caplog: pytest.LogCaptureFixture,
    drop: Callable[[ticketing.Client], Awaitable[None]],
) -> None:
    """REQ-TICKET-REACH"""

    async def main() -> None:
        async with ticketing.connect(server.url, lease=10 * LONG) as client:
            await drop(client)
            await notice_drops(client)
            assert await client.try_acquire("k") is None

    run(main)
    assert DROPPED in caplog.text
    assert_empty(server)


@pytest.mark.slow
def test_a_dropped_tickets_lease_runs_out(server: ServerThread) -> None:
    """REQ-TICKET-REACH"""
    lease = 3 * UNIT
    with ticketing.sync.connect(server.url) as client:
        began = ticketing.monotonic()
        client.acquire("k", lease=lease)
        with client.acquire("k", wait_timeout=LONG):
            assert ticketing.monotonic() - began > 0.9 * lease


@pytest.mark.usefixtures("close_releases")
def test_a_dropped_asyncio_client_releases_its_dropped_tickets(
    server: ServerThread, caplog: pytest.LogCaptureFixture
) -> None:
    """REQ-SCOPE-DESTRUCTOR"""

    async def main() -> None:
        client = await ticketing.connect(server.url, lease=10 * LONG)
        await client.acquire("k")
        await notice_drops(client)
        del client
        gc.collect()
        await asyncio.to_thread(assert_empty, server)

    run(main)
    assert "dropped without close" in caplog.text


def test_a_block_that_another_thread_collects_releases_its_ticket(server: ServerThread) -> None:
    """REQ-TICKET-REACH: its work has ended, although it can't reach the client's loop."""

    async def hold(client: ticketing.Client, entered: asyncio.Event) -> None:
        async with client.acquire("k"):
            entered.set()
            await asyncio.get_running_loop().create_future()

    async def main() -> None:
        async with ticketing.connect(server.url, lease=10 * LONG) as client:
            entered = asyncio.Event()
            tasks: list[Any] = [asyncio.create_task(hold(client, entered))]
            await entered.wait()
            await asyncio.to_thread(lambda: (tasks.clear(), gc.collect()))
            await (await client.acquire("k", wait_timeout=LONG)).release()

    run(main)


def test_looking_at_a_tickets_exit_method_releases_nothing(server: ServerThread) -> None:
    """Debuggers and `isinstance` do that, and the same look-up begins a `with` statement."""
    with ticketing.sync.connect(server.url) as client:
        ticket = client.acquire("k")
        assert hasattr(ticket, "__exit__")
        client.ping()
        with ticket:
            assert hasattr(ticket, "__exit__")
            client.ping()
            assert client.try_acquire("k") is None
        assert_empty(server)


def test_a_type_check_does_not_end_the_block_of_an_exit_stack(server: ServerThread) -> None:
    """`isinstance` looks up `__exit__` on the ticket, and `ExitStack` doesn't."""
    with ticketing.sync.connect(server.url) as client:
        ticket = client.acquire("k")
        assert hasattr(ticket, "__exit__")
        with ExitStack() as stack:
            stack.enter_context(ticket)
            client.ping()
            assert client.try_acquire("k") is None
        assert_empty(server)
