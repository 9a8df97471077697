"""Tests that the client and its host program don't get in each other's way."""

import asyncio
import logging
import math
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest.mock import Mock

import pytest
import ticketing.sync
from programs import run_program
from ticketing import ClosedError, LostReason
from ticketing._core.core import ClientCore
from ticketing._core.requests import RequestTable
from ticketing_server.testing import ServerThread
from waiting import LONG, run


def test_a_log_handler_that_blocks_delays_no_call(server: ServerThread) -> None:
    """REQ-HOST-APART: the client works on while its warning is stuck in the program's handler."""
    stuck, free = threading.Event(), threading.Event()

    class Blocking(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            stuck.set()
            free.wait(2 * LONG)

    logger, handler = logging.getLogger("ticketing"), Blocking(logging.WARNING)
    logger.addHandler(handler)
    try:
        with ticketing.sync.connect(server.url) as client, ThreadPoolExecutor() as pool:
            with client.acquire("k") as ticket:
                with ticketing.sync.connect(server.url) as other:
                    lost = client.acquire("lost")
                    other.adopt(f"{lost.token}:lost").release()
                with pytest.raises(ticketing.LostError):
                    pool.submit(lost.extend).result(LONG)
                assert stuck.wait(LONG)
                pool.submit(ticket.extend).result(LONG)
            free.set()
    finally:
        free.set()
        logger.removeHandler(handler)


def break_replies(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the core fail after it has taken a reply's request out of its table."""
    take_pending = RequestTable.take_pending

    def fail(*arguments: object) -> None:
        take_pending(*arguments)  # type: ignore[arg-type]
        raise KeyError

    monkeypatch.setattr(RequestTable, "take_pending", fail)


def test_the_death_of_the_thread_fails_all_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """REQ-HOST-DEATH REQ-ERROR-CAUSE: and every ticket is lost."""
    with ServerThread() as server, ticketing.sync.connect(server.url) as client:
        ticket = client.acquire("k", lease=3600)
        break_replies(monkeypatch)
        for _ in range(2):
            with pytest.raises(ClosedError) as raised:
                client.ping()
            assert isinstance(raised.value.__cause__, KeyError)
        assert ticket.wait_lost(LONG) is LostReason.CLOSED


def test_an_error_on_the_event_loop_fails_all_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """REQ-HOST-DEATH REQ-ERROR-CAUSE: the same for the asyncio client."""

    async def main(url: str) -> None:
        async with ticketing.connect(url) as client, asyncio.timeout(LONG):
            ticket = await client.acquire("k", lease=3600)
            waiting = asyncio.ensure_future(client.acquire("k"))
            break_replies(monkeypatch)
            for call in (client.ping(), waiting, client.ping()):
                with pytest.raises(ClosedError) as raised:
                    await call
                assert isinstance(raised.value.__cause__, KeyError)
            assert await ticket.wait_lost() is LostReason.CLOSED

    with ServerThread() as server:
        run(main, server.url)


@pytest.mark.parametrize("part", [(RequestTable, "take_pending"), (RequestTable, "issue")])
def test_a_blocking_client_serves_new_calls_after_memory_ran_out(part: tuple[type, str]) -> None:
    """REQ-HOST-DEATH: the first attempt to report the loss has no memory either."""
    crash = ClientCore.crash

    def fail_once(*_: object) -> None:
        patch.setattr(ClientCore, "crash", crash)
        raise MemoryError

    with ServerThread() as server, ticketing.sync.connect(server.url) as client:
        ticket = client.acquire("old", lease=3600)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(*part, Mock(side_effect=MemoryError))
            patch.setattr(ClientCore, "crash", fail_once)
            with pytest.raises(ClosedError, match="MemoryError"):
                client.ping()
        assert ticket.wait_lost(LONG) is LostReason.CLOSED
        client.acquire("new").release()


@pytest.mark.parametrize("part", [(RequestTable, "take_pending"), (RequestTable, "issue")])
def test_an_asyncio_client_serves_new_calls_after_memory_ran_out(part: tuple[type, str]) -> None:
    """REQ-HOST-DEATH"""

    async def main(url: str) -> None:
        async with ticketing.connect(url) as client:
            ticket = await client.acquire("old", lease=3600)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(*part, Mock(side_effect=MemoryError))
                with pytest.raises((ClosedError, MemoryError)):
                    await client.acquire("failed")
            assert ticket.lost_reason is LostReason.CLOSED
            async with client.acquire("new"):
                pass
        with pytest.raises(ClosedError):
            await client.ping()

    with ServerThread() as server:
        run(main, server.url)


def test_a_client_serves_new_calls_after_threads_ran_out(server: ServerThread) -> None:
    """REQ-HOST-DEATH"""
    with ticketing.sync.connect(server.url, lazy=True) as client:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("no thread")))
            with pytest.raises(RuntimeError, match="no thread"):
                client.ping()
        client.ping()


def test_callers_that_fill_the_default_executor_get_their_tickets(server: ServerThread) -> None:
    """REQ-HOST-APART: not even the lookup of a name needs one of the program's threads."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(2))

        async def work() -> None:
            async with client.acquire("k"):
                pass

        def block() -> None:
            asyncio.run_coroutine_threadsafe(work(), loop).result(LONG)

        url = f"ticketing://localhost:{server.address[1]}"
        async with ticketing.connect(url, lazy=True) as client:
            await asyncio.gather(*(asyncio.to_thread(block) for _ in range(20)))

    run(main)


@pytest.mark.usefixtures("close_releases")
def test_a_frozen_clock_stops_no_timeout(server: ServerThread) -> None:
    """Tools such as freezegun replace `time.monotonic` in a user's tests."""
    with ThreadPoolExecutor() as pool, ticketing.sync.connect(server.url) as client:
        ticket = client.acquire("k")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "monotonic", lambda: 1.0)
            waiting = pool.submit(ticket.wait_lost, 0.01)
            assert waiting.exception(LONG) is None


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_forked_child_sees_the_end_of_its_parents_lease(server: ServerThread) -> None:
    """REQ-HOST-EXPIRED: even after the child has tried to use the ticket."""
    program = """
        import contextlib, os, ticketing.sync
        from ticketing import _ticket_facts

        with ticketing.sync.connect() as client, client.acquire("k") as ticket:
            if os.fork() == 0:
                later = _ticket_facts.now_ns() + 31 * 10**9
                _ticket_facts.now_ns = lambda: later
                print(ticket.is_lost, ticket.remaining)
                with contextlib.suppress(ticketing.ClosedError):
                    ticket.wait_lost()
                print(ticket.is_lost, ticket.remaining, flush=True)
                os._exit(0)
            os.wait()
    """
    assert run_program(program, server.url).stdout == "True 0.0\n" * 2


@pytest.mark.parametrize("no_limit", [math.inf, sys.maxsize, timedelta.max])
def test_the_error_for_an_endless_wait_names_the_way_to_ask_for_it(no_limit: float) -> None:
    with pytest.raises(ticketing.InvalidArgumentError, match=r"use ticketing\.FOREVER"):
        ticketing.sync.connect(lazy=True, wait_timeout=no_limit)


def test_threads_that_share_a_key_log_nothing(
    server: ServerThread, caplog: pytest.LogCaptureFixture
) -> None:
    """REQ-EVENT-QUIET: waiting for a key that another thread holds is normal use."""
    caplog.set_level(logging.INFO, "ticketing")
    with ticketing.sync.connect(server.url) as client, ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: client.acquire("k").release(), range(100)))
    assert [record for record in caplog.records if record.name == "ticketing"] == []


def test_a_lazy_client_starts_nothing_before_its_first_call(server: ServerThread) -> None:
    """REQ-CONNECT-LAZY: threads that race for the first call share one connection."""
    events: list[str] = []
    before = set(threading.enumerate())
    with ticketing.sync.connect(
        server.url, lazy=True, on_event=lambda event: events.append(event.kind)
    ) as client:
        assert set(threading.enumerate()) <= before
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda _: client.ping(), range(8)))
    assert events == ["connected"]


def test_a_lazy_asyncio_client_needs_no_event_loop_yet(server: ServerThread) -> None:
    """REQ-CONNECT-LAZY: it can be a module's global."""
    client = ticketing.connect(server.url, lazy=True)

    async def main() -> None:
        async with client.acquire("k") as ticket:
            assert ticket.remaining > 0
        await client.close()

    run(main)
    with pytest.raises(ticketing.InvalidArgumentError, match="connect_for"):
        ticketing.connect(server.url, lazy=True, connect_for=5)


def test_the_blocking_client_imports_nothing_slow(server: ServerThread) -> None:
    """A script that takes one lock would spend most of its time importing these modules."""
    program = """
        import sys
        before = set(sys.modules)
        import ticketing.sync
        with ticketing.sync.connect() as client, client.acquire("k"):
            pass
        slow = {"asyncio", "dataclasses", "logging", "pathlib", "socket", "ssl"}
        print(sorted(slow & set(sys.modules) - before))
    """
    assert run_program(program, server.url).stdout == "[]\n"


def test_every_public_name_can_be_imported() -> None:
    for module in (ticketing, ticketing.sync):
        assert set(module.__all__) <= set(dir(module))
        assert all(getattr(module, name) is not None for name in module.__all__)
        assert not hasattr(module, "no_such_name")


def test_public_names_stay_in_the_modules_that_pickles_record() -> None:
    released = {
        "_client": [ticketing.Client, ticketing.connect],
        "_clock": [ticketing.monotonic],
        "_core.arguments": [type(ticketing.FOREVER)],
        "_inspection": [ticketing.Holder, ticketing.Inspection],
        "_interfaces": [ticketing.ClientLike, ticketing.sync.ClientLike],
        "_sync_ticket": [ticketing.sync.Ticket],
        "_ticket": [ticketing.Acquisition, ticketing.Ticket],
        "_tls": [ticketing.TlsOptions],
    }
    for module, values in released.items():
        assert {value.__module__ for value in values} == {f"ticketing.{module}"}
