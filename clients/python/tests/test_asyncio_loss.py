"""Tests how the asyncio client reports a lost ticket, against the real server."""

import asyncio
from contextlib import AsyncExitStack

import pytest
import ticketing
from ticketing_server.testing import ServerThread
from waiting import LONG, assert_empty, revoke


async def lose_all(server: ServerThread, client: ticketing.Client, *keys: str) -> None:
    """Acquire the keys in nested blocks, revoke all tickets, and sleep until that cancels them."""
    async with AsyncExitStack() as blocks:
        tickets = [await blocks.enter_async_context(client.acquire(key)) for key in keys]
        for key, ticket in zip(keys, tickets, strict=True):
            revoke(server, key, ticket.token)
        await asyncio.sleep(LONG)
        pytest.fail("the block wasn't cancelled")


async def hold_on_until_lost(
    server: ServerThread, client: ticketing.Client, error: type[Exception] | None = None
) -> None:
    """Revoke a ticket inside its block, and wait until the client notices.

    Losing the ticket cancels the `async with` block, but this function suppresses the cancellation.
    """
    async with client.acquire("k") as ticket:
        revoke(server, "k", ticket.token)
        try:
            await asyncio.sleep(LONG)
        except asyncio.CancelledError:
            assert ticket.is_lost
        if error is not None:
            raise error


def test_loss_cancels_the_body_and_is_reported(server: ServerThread, run) -> None:
    """Losing a ticket cancels its `async with` block and raises LostError.

    Covers REQ-SCOPE-CANCELBODY and REQ-SCOPE-REPORT.
    """

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            with pytest.raises(ticketing.LostError) as lost:
                await lose_all(server, client, "k")
            assert lost.value.reason in ticketing.LostReason
            task = asyncio.current_task()
            assert task is not None
            assert task.cancelling() == 0
            await asyncio.sleep(0)  # no cancellation is still pending
            with pytest.raises(ticketing.LostError):
                await lose_all(server, client, "outer", "inner")

    run(main)
    assert_empty(server)


def test_the_end_of_the_lease_cancels_the_body(server: ServerThread, run) -> None:
    """REQ-LOST-EXPIRED REQ-SCOPE-CANCELBODY: a block doesn't outlast its lease."""
    entered = asyncio.Event()

    async def outlast(client: ticketing.Client, lease: float) -> None:
        async with client.acquire("k", lease=lease, auto_extend=False):
            entered.set()
            await asyncio.sleep(LONG)
            pytest.fail("the block wasn't cancelled")

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            lease = 0.1
            while not entered.is_set():  # A late grant raises LostError before the block begins.
                with pytest.raises(ticketing.LostError):
                    await outlast(client, lease)
                lease *= 2

    run(main)
    assert_empty(server)


def test_loss_never_masks_the_bodys_error(server: ServerThread, run) -> None:
    """REQ-SCOPE-NOMASK: LostError never hides an exception raised in a `with` block."""

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            with pytest.raises(ZeroDivisionError):
                await hold_on_until_lost(server, client, ZeroDivisionError)

    run(main)
    assert_empty(server)


def test_a_block_that_ignores_the_loss_still_raises_lost_error(server: ServerThread, run) -> None:
    """REQ-SCOPE-REPORT: LostError is raised even if the program suppresses cancellation.

    Losing the ticket cancels the `async with` block. If the block carries on regardless, the error
    is raised when it exits.
    """

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            with pytest.raises(ticketing.LostError):
                await hold_on_until_lost(server, client)

    run(main)
    assert_empty(server)


def test_outer_cancellation_stays_a_cancellation(server: ServerThread, run) -> None:
    """REQ-STOP-OWN REQ-SCOPE-UNTIED: an external cancellation propagates unchanged.

    The `async with` block still releases its ticket.
    """

    async def time_out_holding(client: ticketing.Client) -> None:
        async with asyncio.timeout(None) as timeout, client.acquire("k"):
            timeout.reschedule(0)
            await asyncio.sleep(LONG)

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            with pytest.raises(TimeoutError):
                await time_out_holding(client)
            async with client.acquire("k", wait_timeout=LONG):
                pass

    run(main)
    assert_empty(server)


def test_wait_lost_returns_the_reason_or_none_after_a_release(server: ServerThread, run) -> None:
    """REQ-LOST-DROP REQ-LOST-ONCE: `wait_lost` returns the reason a ticket was lost.

    It returns None if the ticket was released normally.
    """

    async def main() -> None:
        async with ticketing.connect(server.url) as one, ticketing.connect(server.url) as two:
            ticket = await one.acquire("k")
            waits = [asyncio.create_task(ticket.wait_lost()) for _ in range(3)]
            await asyncio.sleep(0)
            waits[0].cancel()
            thief = await two.adopt(f"{ticket.token}:k")
            await thief.release()
            # The server notifies only the client that adopted the ticket, so this client doesn't
            # discover the loss until it calls `extend`.
            with pytest.raises(ticketing.LostError):
                await ticket.extend()
            assert await waits[1] is ticketing.LostReason.NOT_HELD
            assert await waits[2] is ticketing.LostReason.NOT_HELD
            assert ticket.is_lost
            released = await one.acquire("k")
            waits = [asyncio.create_task(released.wait_lost())]
            await asyncio.sleep(0)
            await released.release()
            assert await waits[0] is None

    run(main)
    assert_empty(server)
