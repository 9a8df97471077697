"""Tests the asyncio client against the real server."""

import asyncio
import gc
import logging
import os
import socket
import threading
from collections.abc import Awaitable, Callable
from importlib.util import find_spec
from typing import Any

import pytest
import ticketing
from ticketing import events
from ticketing_server.testing import ServerProcess, ServerThread
from waiting import LONG, UNIT, assert_empty, revoke, run


def test_acquire_release_extend_and_ping_succeed(server: ServerThread) -> None:
    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            assert isinstance(client, ticketing.ClientLike)
            async with client.acquire("orders/42") as ticket:
                assert isinstance(ticket, ticketing.TicketLike)
                assert (ticket.key, ticket.keys) == ("orders/42", ("orders/42",))
                assert 29 < ticket.remaining < 30
                assert ticket.expires_at - ticketing.monotonic() < 30
                assert not ticket.is_lost
                assert ticket.lost_reason is None
                assert await client.try_acquire("orders/42") is None
                with pytest.raises(ticketing.HeldError):
                    await client.acquire("orders/42", wait_timeout=0)
                with pytest.raises(ticketing.WaitTimeoutError):
                    await client.acquire("orders/42", wait_timeout=0.01)
                await ticket.extend(60)
                assert ticket.remaining > 50
            assert ticket.remaining == 0
            await ticket.release()
            again = await client.try_acquire("orders/42")
            assert again is not None
            assert again.token > ticket.token
            await again.release()
            await client.ping()

    run(main)
    assert_empty(server)


def test_the_prefix_is_added_to_every_key_of_a_set(server: ServerThread) -> None:
    """REQ-URL-PREFIX: the key prefix is added to every key in a set.

    The ticket reports its keys without the prefix.
    """

    async def main() -> None:
        async with ticketing.connect(server.url, key_prefix="p/") as client:
            async with client.acquire_set(["b", "a", b"\xff"]) as ticket:
                assert ticket.keys == ("a", "b", b"\xff")
                assert await client.try_acquire("b") is None
                held = server.call(lambda s: s.server.dispatcher.overview(9)[0])
                assert held[0].keys == (b"p/a", b"p/b", b"p/\xff")
            with pytest.raises(ticketing.InvalidArgumentError):
                await client.acquire_set("ab")

    run(main)
    assert_empty(server)


def test_acquire_is_a_coroutine_too(server: ServerThread) -> None:
    """The result of `acquire` can be passed to `create_task`, `gather` and `wait_for`."""

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            tickets = [
                await asyncio.create_task(client.acquire("a")),
                await asyncio.wait_for(client.acquire("b"), LONG),
                *await asyncio.gather(client.acquire("c"), client.acquire("d")),
            ]
            for ticket in tickets:
                await ticket.release()

    run(main)
    assert_empty(server)


def test_a_block_on_an_awaited_client_says_what_to_do(server: ServerThread) -> None:
    async def main() -> None:
        client = await ticketing.connect(server.url)
        advice = r"opened once: .*leave out the `await`.*call `close\(\)` yourself"
        with pytest.raises(ticketing.ClosedError, match=advice):
            async with client:
                pass
        await client.ping()
        await client.close()
        with pytest.raises(ticketing.ClosedError, match=r"opened once: this one is closed"):
            await client

    run(main)


def test_a_plain_with_raises_an_error_that_suggests_async_with(server: ServerThread) -> None:
    async def main() -> None:
        client = ticketing.connect(server.url)
        with pytest.raises(TypeError, match="async with"), client:  # type: ignore[attr-defined]
            pass
        with pytest.raises(ticketing.ClosedError, match="not open"):
            await client.ping()
        async with client:
            with pytest.raises(TypeError, match=r"ticketing\.sync"), client.acquire("k"):
                pass
            ticket = await client.acquire("k")
            with pytest.raises(TypeError, match="async with"), ticket:
                pass
            await ticket.release()

    run(main)
    assert_empty(server)


def test_a_thousand_concurrent_acquires_are_all_granted(server: ServerThread) -> None:
    """REQ-CONN-ONE: one client can handle a thousand concurrent acquire calls."""

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            tickets = await asyncio.gather(*(client.acquire(f"k{n}") for n in range(1000)))
            assert len({ticket.token for ticket in tickets}) == 1000
            await asyncio.gather(*(ticket.release() for ticket in tickets))

    run(main)
    assert_empty(server)


@pytest.mark.slow
def test_a_hundred_callers_complete_ten_thousand_acquires_and_releases() -> None:
    """REQ-CONN-CALLERS: callers that share a client never hold the same key at once.

    Tokens keep increasing, and a counter protected by the lock loses no updates.
    """
    counter, tokens = 0, []

    async def caller(client: ticketing.Client) -> None:
        nonlocal counter
        for _ in range(100):
            async with client.acquire("one key") as ticket:
                seen = counter
                await asyncio.sleep(0)
                counter = seen + 1
                tokens.append(ticket.token)

    async def main() -> None:
        with ServerProcess() as server:
            async with ticketing.connect(server.url) as client:
                await asyncio.gather(*(caller(client) for _ in range(100)))

    run(main)
    assert counter == 10_000
    assert tokens == sorted(set(tokens))


def test_events_arrive_in_order_and_a_hooks_exception_is_logged(
    server: ServerThread, caplog: pytest.LogCaptureFixture
) -> None:
    """REQ-EVENT-HOOK: the client reports events in the order in which they occur."""
    seen: list[events.Event] = []

    def hook(event: events.Event) -> None:
        seen.append(event)
        raise RuntimeError("of the hook")

    async def main() -> None:
        async with (
            ticketing.connect(server.url, on_event=hook) as client,
            client.acquire("k") as ticket,
        ):
            await ticket.extend()
            with pytest.raises(ticketing.WaitTimeoutError):
                await client.acquire("k", wait_timeout=0.01)

    with caplog.at_level(logging.ERROR, logger="ticketing"):
        run(main)
    kinds = [event.kind for event in seen]
    assert kinds == ["connected", "granted", "extended", "timed_out", "released"]
    assert "on_event raised" in caplog.text
    assert_empty(server)


@pytest.mark.usefixtures("close_releases")
def test_closed_clients_leak_no_tasks_timers_or_sockets(server: ServerThread) -> None:
    """REQ-SHUT-ENDS: closed clients leak no threads, tasks, timers or sockets."""

    async def use() -> None:
        async with ticketing.connect(server.url) as client:
            await client.acquire("k", wait_timeout=LONG)

    async def main() -> None:
        loop = asyncio.get_running_loop()
        await use()
        threads, descriptors = threading.active_count(), len(os.listdir("/dev/fd"))
        for _ in range(50):
            await use()
        assert asyncio.all_tasks() == {asyncio.current_task()}
        assert threading.active_count() == threads
        # The server runs in this process too, and may take a moment to close its sockets.
        for _ in range(2000):
            if len(os.listdir("/dev/fd")) <= descriptors:
                break
            await asyncio.sleep(0.01)
        assert len(os.listdir("/dev/fd")) <= descriptors
        timers = [t for t in loop._scheduled if not t.cancelled()]  # type: ignore[attr-defined]
        assert len(timers) <= 1  # this test's own timeout

    run(main)
    assert_empty(server)


@pytest.mark.usefixtures("close_releases")
def test_calls_fail_after_close(server: ServerThread) -> None:
    """REQ-SHUT-AFTER: closing a client makes pending and subsequent calls fail."""

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            ticket = await client.acquire("k")
            lost = await client.acquire("l")
            revoke(server, "l", lost.token)
            assert await lost.wait_lost() is not None
        await client.close()
        for held in (ticket, lost):
            with pytest.raises(ticketing.LostError):
                await held.release()
        for call in (client.ping, lambda: client.acquire("k"), lambda: client.adopt("1:k")):
            with pytest.raises(ticketing.ClosedError):
                await call()
        with pytest.raises(ticketing.LostError):
            await ticket.extend()
        with pytest.raises(ticketing.ClosedError):
            await client

    run(main)
    assert_empty(server)


@pytest.mark.usefixtures("close_releases")
def test_close_fails_waiting_acquires(server: ServerThread) -> None:
    """REQ-SHUT-AFTER: closing a client makes pending and subsequent calls fail."""

    async def main() -> None:
        client = await ticketing.connect(server.url)
        held = await client.acquire("k")
        waiting = [asyncio.create_task(client.acquire("k")) for _ in range(20)]
        await client.ping()
        await client.close()
        results = await asyncio.gather(*waiting, return_exceptions=True)
        assert all(isinstance(result, ticketing.ClosedError) for result in results)
        assert held.lost_reason is ticketing.LostReason.CLOSED

    run(main)
    assert_empty(server)


@pytest.mark.slow
def test_a_running_block_keeps_its_unnamed_ticket(server: ServerThread) -> None:
    """REQ-TICKET-REACH: a running body keeps its ticket, even if no variable names it."""

    async def hold(client: ticketing.Client) -> None:
        async with client.acquire("k", lease=5 * UNIT):
            await asyncio.sleep(4 * LONG)  # Cancelled before it completes.

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            kept = asyncio.create_task(hold(client))
            for _ in range(20):
                await asyncio.sleep(0.3 * UNIT)
                gc.collect()
                assert await client.try_acquire("k") is None
            kept.cancel()
            await asyncio.wait([kept])

    run(main)
    assert_empty(server)


def test_a_block_that_can_never_resume_releases_its_ticket(server: ServerThread) -> None:
    """REQ-TICKET-REACH: a ticket is released if the task holding it is garbage-collected.

    The task awaits an unreachable future, so it can never resume.
    """

    async def hold(client: ticketing.Client, entered: asyncio.Event) -> None:
        async with client.acquire("k"):
            entered.set()
            await asyncio.get_running_loop().create_future()

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            entered = asyncio.Event()
            task = asyncio.create_task(hold(client, entered))
            await entered.wait()
            await client.ping()
            del task
            gc.collect()
            async with client.acquire("k", wait_timeout=LONG):
                pass

    run(main)
    assert_empty(server)


def test_ticket_in_use_keeps_its_client(server: ServerThread) -> None:
    async def main() -> None:
        ticket = await (await ticketing.connect(server.url)).acquire("k")
        gc.collect()
        await ticket.extend()
        await ticket.release()

    run(main)
    gc.collect()
    assert_empty(server)


@pytest.mark.skipif(find_spec("uvloop") is None, reason="uvloop is not installed")
@pytest.mark.usefixtures("close_releases")
def test_the_client_works_on_uvloop(server: ServerThread) -> None:
    """Under uvloop, the client can make calls, cancel them and close normally."""
    import uvloop

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            tickets = await asyncio.gather(*(client.acquire(f"k{n}") for n in range(100)))
            waiting = asyncio.create_task(client.acquire("k0"))
            await client.ping()
            waiting.cancel()
            await asyncio.wait([waiting])
            await asyncio.gather(*(ticket.release() for ticket in tickets[:50]))
        with pytest.raises(ticketing.ConnectionFailedError, match="connection refused"):
            await ticketing.connect("ticketing://127.0.0.1:1")

    run(main, loop_factory=uvloop.new_event_loop)
    assert_empty(server)


def test_only_the_event_loop_uses_a_socket_that_it_was_given(server: ServerThread) -> None:
    """A loop may take the descriptor for itself, or take an empty read for the stream's end."""

    class OwningLoop(asyncio.SelectorEventLoop):
        async def create_connection(self, factory, *, sock):
            own = socket.socket(fileno=sock.detach())
            return await super().create_connection(factory, sock=own)

    async def main() -> None:
        events: asyncio.Queue[ticketing.Event] = asyncio.Queue()
        async with (
            ticketing.connect(server.url, on_event=events.put_nowait) as client,
            client.acquire("k", lease=6 * UNIT),
        ):
            kinds = [(await events.get()).kind for _ in range(3)]
        assert kinds == ["connected", "granted", "extended"]

    run(main, loop_factory=OwningLoop)


def test_another_event_loop_is_refused_before_anything_is_sent(server: ServerThread) -> None:
    """A call from another event loop is rejected before any request is sent.

    Otherwise the client could be granted a ticket that never reaches the caller.
    """

    async def on_another_loop(client: ticketing.Client, ticket: ticketing.Ticket) -> None:
        calls: list[Callable[[], Awaitable[Any]]] = [
            *(lambda: client.acquire("a"), lambda: client.try_acquire("a"), client.ping),
            *(ticket.release, ticket.extend, ticket.hand_over, ticket.wait_lost, client.close),
        ]
        for call in calls:
            with pytest.raises(RuntimeError, match="event loop that opened the client"):
                await call()

    async def main() -> None:
        async with ticketing.connect(server.url) as client, client.acquire("k") as ticket:
            await asyncio.to_thread(run, on_another_loop, client, ticket)
            await client.ping()
            assert server.counters().tickets == 1

    run(main)
    assert_empty(server)


def test_using_a_client_after_its_loop_has_ended_raises_a_clear_error(server: ServerThread) -> None:
    async def open_client() -> ticketing.Client:
        return await ticketing.connect(server.url)

    client = run(open_client)
    with pytest.raises(RuntimeError, match="event loop that opened the client"):
        run(client.ping)
    run(client.close)


def test_entering_a_ticket_that_is_not_held_raises(server: ServerThread) -> None:
    """REQ-SCOPE-REPORT: a `with` block can't be entered unless its ticket is held.

    Nested blocks on the same ticket are rejected too, because the outer block would keep running
    after the inner one had released the ticket.
    """

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            async with client.acquire("k") as ticket:
                with pytest.raises(RuntimeError, match="already entered"):
                    async with ticket:
                        pytest.fail("the body of an entered ticket was run")
                await ticket.extend()
            handed_over = await client.acquire("j")
            await (await client.adopt(handed_over.hand_over())).release()
            for ended in (ticket, handed_over):
                with pytest.raises(ticketing.NotHeldError):
                    async with ended:
                        pytest.fail("a body was run without its lock")

    run(main)
