"""Runs the same test bodies against the fake clients and the real ones."""

import asyncio
import contextlib
import inspect
from collections.abc import AsyncIterator, Callable
from datetime import timedelta
from typing import Any

import pytest
import ticketing.sync
from ticketing import InvalidArgumentError, NotHeldError
from ticketing.testing import FakeClient, FakeSyncClient
from ticketing_server.testing import ServerThread
from waiting import run

CLIENTS: dict[str, Callable[[str], Any]] = {
    "asyncio": ticketing.connect,
    "sync": ticketing.sync.connect,
    "fake-asyncio": lambda _: FakeClient(),
    "fake-sync": lambda _: FakeSyncClient(),
}
pytestmark = pytest.mark.parametrize("kind", CLIENTS)


async def result(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


@contextlib.asynccontextmanager
async def block(manager: Any) -> AsyncIterator[Any]:
    """Enter a client, an acquisition or a ticket of either API."""
    async with contextlib.AsyncExitStack() as stack:
        if hasattr(manager, "__aenter__"):
            yield await stack.enter_async_context(manager)
        else:
            yield stack.enter_context(manager)


def test_fake_and_real_clients_reject_the_same_arguments(server: ServerThread, kind: str) -> None:
    async def main() -> None:
        async with block(CLIENTS[kind](server.url)) as client, block(client.acquire("k")) as ticket:
            leases = [{"lease": value} for value in (0, -1, "5", True, float("nan"), 2**40)]
            options = [*leases, {"auto_extend": "yes"}]
            calls = [
                *((client.acquire, [key], {}) for key in ("", "a" * 129, 7, None, "\ud800")),
                *((client.acquire_set, [keys], {}) for keys in ([], "ab", map(str, range(17)))),
                (client.acquire, ["a"], {"wait_timeout": -1}),
                (client.adopt, ["nonsense"], {}),
                *((client.acquire, ["a"], option) for option in options),
                *((client.try_acquire, ["a"], option) for option in options),
                *((client.acquire_set, [["a", "b"]], option) for option in options),
                *((client.adopt, ["1:a"], option) for option in options),
                *((ticket.extend, [], lease) for lease in leases),
            ]
            for call, arguments, option in calls:
                with pytest.raises(InvalidArgumentError):
                    await result(call(*arguments, **option))

    run(main)


@pytest.mark.parametrize("way_out", [None, ValueError, GeneratorExit, asyncio.CancelledError])
def test_every_way_out_of_a_block_releases(
    server: ServerThread, kind: str, way_out: type[BaseException] | None
) -> None:
    async def main() -> None:
        async with block(CLIENTS[kind](server.url)) as client:
            with pytest.raises(way_out) if way_out else contextlib.nullcontext():
                async with block(client.acquire("k")) as ticket:
                    if way_out:
                        raise way_out
            await result((await result(client.try_acquire("k"))).release())
            with pytest.raises(NotHeldError):
                await result(ticket.extend())

    run(main)


def test_a_ticket_cannot_be_entered_twice(server: ServerThread, kind: str) -> None:
    async def main() -> None:
        async with block(CLIENTS[kind](server.url)) as client, block(client.acquire("k")) as ticket:
            with pytest.raises(RuntimeError, match="already entered"):
                async with block(ticket):
                    pass
            assert ticket.remaining > 0

    run(main)


def test_fake_and_real_clients_reject_the_same_limits(server: ServerThread, kind: str) -> None:
    """REQ-ARGS-LIMIT REQ-ARGS-LIMITSET"""

    async def main() -> None:
        async with block(CLIENTS[kind](server.url)) as client:
            wrong = [{"limit": 0}, {"limit": 65_535}, {"limit": 2, "shared": True}]
            calls = [
                *(
                    (call, "a", how)
                    for call in (client.acquire, client.try_acquire)
                    for how in wrong
                ),
                *((client.acquire_set, ["a"], how) for how in ({"limit": 1}, {"shared": True})),
                (client.inspect, "", {}),
            ]
            for call, key, options in calls:
                with pytest.raises(InvalidArgumentError):
                    await result(call(key, **options))

    run(main)


@pytest.mark.usefixtures("close_releases")
def test_the_smallest_limit_wins_while_its_ticket_lasts(server: ServerThread, kind: str) -> None:
    async def main() -> None:
        async with block(CLIENTS[kind](server.url)) as client:

            async def take(**options: Any) -> Any:
                return await result(client.try_acquire("k", **options))

            reader = await result(client.acquire("k", shared=True))
            assert await take() is None
            second = await result(client.adopt((await take(limit=2)).hand_over()))
            assert await take(shared=True) is None
            found = await result(client.inspect("k"))
            assert (found.holder_count, found.waiter_count, found.paused_for) == (2, 0, 0)
            assert [(one.token, one.limit) for one in found.holders] == [
                (reader.token, None),
                (second.token, 2),
            ]
            assert all(one.remaining > 0 and ";python/" in one.label for one in found.holders)
            await result(second.release())
            readers = [await take(shared=True) for _ in range(17)]
            assert await take(limit=18) is None
            found = await result(client.inspect("k"))
            assert (found.holder_count, len(found.holders)) == (18, 16)
            assert not any(ticket.is_lost for ticket in readers)

    run(main)


@pytest.mark.usefixtures("close_releases")
def test_a_ticket_has_the_calls_lease_and_a_large_token(server: ServerThread, kind: str) -> None:
    """A column of 32 bits, or a double, must fail in a program's tests as it would in use."""

    async def main() -> None:
        async with block(CLIENTS[kind](server.url)) as client:
            reference = (await result(client.acquire("e", lease=60))).hand_over()
            tickets = {
                30: await result(client.acquire("a")),
                40: await result(client.acquire("b", lease=40)),
                50: await result(client.try_acquire("c", lease=timedelta(seconds=50))),
                60.5: await result(client.acquire_set(["d"], lease=60.5)),
                70: await result(client.adopt(reference, lease=70)),
            }
            for lease, ticket in tickets.items():
                (holder,) = (await result(client.inspect(ticket.key))).holders
                assert ticket.lease == lease
                assert 0 < ticket.remaining <= lease
                assert 0 < holder.remaining <= lease
                assert ticket.token > 2**53

    run(main)
