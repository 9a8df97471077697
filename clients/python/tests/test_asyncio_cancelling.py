"""Tests cancelled calls of the asyncio client against the real server, on each event loop."""

import asyncio
from collections.abc import Awaitable, Generator
from typing import Any

import pytest
import ticketing
from ticketing_server.testing import ServerThread
from waiting import LONG, assert_empty


class CancelledAt:
    """Runs an awaitable, and cancels it the n-th time it suspends.

    If `early` is true, the awaitable is cancelled before the result that it is waiting for arrives.
    Otherwise, it is cancelled just as that result arrives.
    """

    def __init__(self, awaitable: Awaitable[Any], suspension: int, *, early: bool) -> None:
        self._inner = awaitable.__await__()
        self._left = suspension
        self._early = early
        self.reached = False

    def __await__(self) -> Generator[Any, Any, Any]:
        try:
            waits_for = next(self._inner)
            while True:
                hit = self._left == 0
                self._left -= 1
                if hit and self._early:
                    self.reached = True
                    if waits_for is not None:
                        waits_for._asyncio_future_blocking = False
                        waits_for.cancel()
                    waits_for = self._inner.throw(asyncio.CancelledError())
                    continue
                yield waits_for
                if hit:
                    self.reached = True
                    waits_for = self._inner.throw(asyncio.CancelledError())
                else:
                    waits_for = next(self._inner)
        except StopIteration as end:
            return end.value


async def scenario(client: ticketing.Client) -> None:
    """Exercise every client operation that can be cancelled."""
    async with client.acquire("k1") as ticket:
        await ticket.extend(20)
        async with client.acquire_set(["k2", "k3"], lease=5):
            await client.ping()
        adopted = await client.adopt(ticket.hand_over(), lease=10)
        await adopted.release()
    other = await client.try_acquire("k4")
    assert other is not None
    async with other:
        pass


@pytest.mark.parametrize("early", [True, False], ids=["before the result", "with the result"])
def test_cancelling_at_any_await_leaks_no_ticket_or_waiter(
    server: ServerThread, run, early: bool
) -> None:
    """REQ-STOP-CLEAN REQ-STOP-READ REQ-STOP-OWN: cancellation is safe at every `await`.

    No waiter or ticket is left on the server.
    """

    async def main() -> int:
        suspensions = 0
        async with ticketing.connect(server.url) as client:
            while True:
                attempt = CancelledAt(scenario(client), suspensions, early=early)
                try:
                    await attempt
                except asyncio.CancelledError:
                    assert attempt.reached
                if not attempt.reached:
                    return suspensions
                # Clean up any ticket that was handed over but not adopted. It would otherwise stay
                # on the server until its lease expired.
                await asyncio.to_thread(release_handed_over, server, client)
                await asyncio.to_thread(assert_empty, server)
                suspensions += 1

    assert run(main) >= 9


def release_handed_over(server: ServerThread, client: ticketing.Client) -> None:
    """Release any tickets that a cancelled task handed over but never adopted."""
    driver = client._driver
    assert driver is not None
    known = set(driver.core._tickets.held)
    for info in server.call(lambda s: s.server.dispatcher.overview(99)[0]):
        if info.token not in known:
            with ticketing.sync.connect(server.url) as helper:
                reference = f"{info.token}:{info.keys[0].decode()}"
                try:
                    helper.adopt(reference, lease=1).release()
                except ticketing.TicketingError:
                    pass  # It has just been released automatically.


def test_cancelling_while_connecting_leaks_nothing(server: ServerThread, run) -> None:
    """REQ-STOP-CLEAN: a task can safely be cancelled while its client is connecting."""

    async def main() -> None:
        for suspension in range(10):
            client = ticketing.connect(server.url)
            attempt = CancelledAt(client, suspension, early=True)
            try:
                await attempt
            except asyncio.CancelledError:
                assert attempt.reached
            await client.close()

    run(main)
    assert_empty(server)


def test_cancelling_as_the_loop_takes_the_socket_leaks_nothing(
    server: ServerThread, run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """REQ-STOP-CLEAN REQ-SHUT-BOUND: uvloop doesn't report the end of such a connection."""

    async def cancel_after(turns: int) -> None:
        loop, connected, sockets = asyncio.get_running_loop(), asyncio.Event(), []

        async def sock_connect(sock, address) -> None:
            await type(loop).sock_connect(loop, sock, address)
            sockets.append(sock)
            connected.set()
            for _ in range(4):  # lets a cancellation arrive before the next step, too
                await asyncio.sleep(0)

        monkeypatch.setattr(loop, "sock_connect", sock_connect)
        client = ticketing.connect(server.url)
        opening = asyncio.ensure_future(client)
        await connected.wait()
        for _ in range(turns):
            await asyncio.sleep(0)
        opening.cancel()
        await asyncio.wait([opening], timeout=LONG)
        assert opening.done(), f"the call hangs if it is cancelled after {turns} turns"
        await client.close()
        assert {sock.fileno() for sock in sockets} == {-1}

    for turns in range(10):
        run(cancel_after, turns)
    assert_empty(server)


def test_cancelling_as_the_grant_arrives_leaks_no_ticket(server: ServerThread, run) -> None:
    """REQ-STOP-READ: no ticket leaks if a call is cancelled just as its key is granted.

    The test runs this race a thousand times.
    """

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            for _ in range(1000):
                attempt = CancelledAt(client.acquire("k"), 0, early=False)
                with pytest.raises(asyncio.CancelledError):
                    await attempt

    run(main)
    assert_empty(server)


def test_cancelling_while_the_grant_is_in_flight_leaks_no_ticket(server: ServerThread, run) -> None:
    """REQ-STOP-CLEAN: cancelling a waiting call doesn't leak a ticket.

    The test cancels the call just as the current holder releases the key.
    """

    async def main() -> None:
        async with ticketing.connect(server.url) as one, ticketing.connect(server.url) as two:
            for turns in range(200):
                held = await one.acquire("k")
                waiting = asyncio.create_task(two.acquire("k"))
                await two.ping()
                release = asyncio.create_task(held.release())
                for _ in range(turns % 8):
                    await asyncio.sleep(0)
                waiting.cancel()
                await asyncio.wait([waiting, release])
                if not waiting.cancelled():
                    await waiting.result().release()

    run(main)
    assert_empty(server)
