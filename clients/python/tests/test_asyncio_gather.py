"""Tests the tickets of acquires that run as tasks, when another acquire or the wait for them fails.

The client releases a ticket that the program can never receive. It must not release any other.
"""

import asyncio
import gc
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest
import ticketing
from ticketing import Client, HeldError, Ticket
from ticketing.testing import FakeClient
from ticketing_server.testing import ServerThread
from waiting import LONG, UNIT, assert_empty

SHORT = 0.05 * UNIT

type Run = Callable[..., Any]

each_task_factory = pytest.mark.parametrize(
    "factory", [None, asyncio.eager_task_factory], ids=["lazy", "eager"]
)


@asynccontextmanager
async def contest(server: ServerThread) -> AsyncIterator[tuple[Client, Ticket]]:
    """Yield a client whose leases outlast the test, and a rival's ticket for the key `busy`."""
    async with (
        ticketing.connect(server.url, lease=10 * LONG) as client,
        ticketing.connect(server.url) as rival,
    ):
        yield client, await rival.acquire("busy")


async def with_wait_timeouts(client: Client, timeout: float) -> tuple[Ticket, Ticket]:
    return await asyncio.gather(
        client.acquire("free", wait_timeout=timeout), client.acquire("busy", wait_timeout=timeout)
    )


async def with_sets(client: Client, timeout: float) -> tuple[Ticket, Ticket]:
    return await asyncio.gather(
        client.acquire_set(["free", "other"], wait_timeout=timeout),
        client.acquire_set(["busy"], wait_timeout=timeout),
    )


async def in_wait_for(client: Client, timeout: float) -> tuple[Ticket, Ticket]:
    both = asyncio.gather(client.acquire("free"), client.acquire("busy"))
    return await asyncio.wait_for(both, timeout)


async def in_a_timeout_block(client: Client, timeout: float) -> tuple[Ticket, Ticket]:
    async with asyncio.timeout(timeout):
        return await asyncio.gather(client.acquire("free"), client.acquire("busy"))


async def in_a_timeout_block_with_errors_as_results(client: Client, timeout: float) -> Any:
    async with asyncio.timeout(timeout):
        return await asyncio.gather(
            client.acquire("free"), client.acquire("busy"), return_exceptions=True
        )


async def each_in_wait_for(client: Client, timeout: float) -> tuple[Ticket, Ticket]:
    return await asyncio.gather(
        asyncio.wait_for(client.acquire("free"), timeout),
        asyncio.wait_for(client.acquire("busy"), timeout),
    )


@each_task_factory
@pytest.mark.parametrize(
    "take_both",
    [
        with_wait_timeouts,
        with_sets,
        in_wait_for,
        in_a_timeout_block,
        in_a_timeout_block_with_errors_as_results,
        each_in_wait_for,
    ],
)
def test_a_failed_gather_does_not_block_the_next_try(
    server: ServerThread,
    run: Run,
    caplog: pytest.LogCaptureFixture,
    factory: Any,
    take_both: Callable[[Client, float], Awaitable[tuple[Ticket, Ticket]]],
) -> None:
    """REQ-STOP-CLEAN: the keys are free even while the traceback keeps the tickets alive."""

    async def main() -> None:
        asyncio.get_running_loop().set_task_factory(factory)
        async with contest(server) as (client, busy):
            with pytest.raises(TimeoutError) as kept:
                await take_both(client, SHORT)
            await busy.release()
            tickets = await take_both(client, 5 * UNIT)
            await client.ping()
            for ticket in tickets:
                await ticket.extend()  # A gather that succeeds releases nothing.
                await ticket.release()
            await asyncio.to_thread(assert_empty, server)
            del kept

    run(main)
    assert not caplog.text


def test_a_ticket_that_arrives_after_its_gather_failed_is_released(
    server: ServerThread, run: Run
) -> None:
    """REQ-STOP-CLEAN: `gather` doesn't cancel the other acquires."""

    async def main() -> None:
        async with contest(server) as (client, busy):
            with pytest.raises(HeldError):
                await asyncio.gather(client.acquire("busy"), client.acquire("busy", wait_timeout=0))
            await busy.release()
            await (await client.acquire("busy", wait_timeout=5 * UNIT)).release()

    run(main)


def test_the_fake_releases_the_ticket_of_a_failed_gather(run: Run) -> None:
    async def main() -> None:
        client = FakeClient()
        await client.acquire("busy")
        with pytest.raises(HeldError):
            await asyncio.gather(client.acquire("free"), client.acquire("busy", wait_timeout=0))
        await asyncio.sleep(0)
        assert await client.try_acquire("free")

    run(main)


def acquires(client: Client) -> list[ticketing.Acquisition]:
    """Return an acquire that succeeds, and one that fails."""
    return [client.acquire("free"), client.acquire("busy", wait_timeout=0)]


async def keep_only_the_token(client: Client) -> None:
    ticket, _ = await asyncio.gather(*acquires(client), return_exceptions=True)
    assert isinstance(ticket, Ticket)
    assert ticket.token


async def only_count_the_errors(client: Client) -> None:
    results = await asyncio.gather(*acquires(client), return_exceptions=True)
    assert [type(result) for result in results].count(HeldError) == 1


async def await_unrelated_tasks(client: Client) -> None:
    free, busy = map(asyncio.create_task, acquires(client))
    await free
    with suppress(HeldError):
        await busy


async def cancel_an_unrelated_task(client: Client) -> None:
    free, busy = (asyncio.create_task(client.acquire(key)) for key in ("free", "busy"))
    await free
    busy.cancel()
    await asyncio.wait([busy])


async def gather_own_tasks(client: Client) -> None:
    free, busy = map(asyncio.create_task, acquires(client))
    with suppress(HeldError):
        await asyncio.gather(free, busy)
    await free


async def wait_for_all(client: Client) -> None:
    done, _ = await asyncio.wait(map(asyncio.create_task, acquires(client)))
    assert sum(task.exception() is None for task in done) == 1


async def take_as_completed(client: Client) -> None:
    for result in asyncio.as_completed(acquires(client)):
        with suppress(HeldError):
            await result


async def read_a_result_in_a_task_group(client: Client) -> None:
    with suppress(HeldError):
        async with asyncio.TaskGroup() as group:
            free, _ = map(group.create_task, acquires(client))
    assert free.result()


async def shield_the_acquires(client: Client) -> None:
    free, busy = map(asyncio.shield, acquires(client))
    with suppress(HeldError):
        await asyncio.gather(free, busy)
    await free


async def shield_the_gather(client: Client) -> None:
    both = asyncio.gather(*acquires(client), return_exceptions=True)
    asyncio.shield(both).cancel()
    await both


async def begin_work_in_a_gathered_coroutine(client: Client) -> None:
    has_begun = asyncio.Event()

    async def begin() -> Ticket:
        ticket = await client.acquire("free")
        has_begun.set()
        return ticket

    with suppress(HeldError):
        await asyncio.gather(
            asyncio.wait_for(begin(), LONG), client.acquire("busy", wait_timeout=0)
        )
    await has_begun.wait()


async def fail_another_gather(client: Client) -> None:
    free, busy = map(asyncio.gather, acquires(client))
    with suppress(HeldError):
        await busy
    await free


@each_task_factory
@pytest.mark.parametrize(
    "begin_work",
    [
        keep_only_the_token,
        only_count_the_errors,
        await_unrelated_tasks,
        cancel_an_unrelated_task,
        gather_own_tasks,
        wait_for_all,
        take_as_completed,
        read_a_result_in_a_task_group,
        shield_the_acquires,
        shield_the_gather,
        begin_work_in_a_gathered_coroutine,
        fail_another_gather,
    ],
)
@pytest.mark.usefixtures("close_releases")
def test_work_that_has_begun_keeps_its_key_when_another_acquire_fails(
    server: ServerThread, run: Run, factory: Any, begin_work: Callable[[Client], Awaitable[None]]
) -> None:
    """REQ-TICKET-REACH: the program knows that it has the key, and then drops the ticket."""

    async def main() -> None:
        asyncio.get_running_loop().set_task_factory(factory)
        async with contest(server) as (client, _):
            await begin_work(client)
            await client.ping()
            gc.collect()
            client._driver.wake()
            await client.ping()
            assert await client.try_acquire("free") is None

    run(main)


@pytest.mark.usefixtures("close_releases")
def test_a_failed_gather_that_nobody_awaits_is_still_logged(server: ServerThread, run: Run) -> None:
    async def main() -> None:
        reports = []
        asyncio.get_running_loop().set_exception_handler(lambda _, report: reports.append(report))
        async with contest(server) as (client, _):
            gathering = asyncio.gather(
                client.acquire("free"), client.acquire("busy", wait_timeout=SHORT)
            )
            await asyncio.wait([gathering], timeout=LONG)
            await (await client.acquire("free", wait_timeout=LONG)).release()
            del gathering
            gc.collect()
        assert any("never retrieved" in report["message"] for report in reports)

    run(main)
