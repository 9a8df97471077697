"""Tests what a program's shutdown does to its running jobs and its waiters."""

import asyncio
import gc
import signal
import sys
import threading
from concurrent.futures import CancelledError, ThreadPoolExecutor

import pytest
import ticketing
import ticketing.sync
from programs import run_program
from ticketing.testing import FakeSyncClient
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread
from waiting import LONG, assert_empty, run


@pytest.fixture
def server():
    """A server for one test, which may leave tickets on it."""
    with ServerThread() as running:
        yield running


@pytest.fixture
def client(server):
    with ticketing.sync.connect(server.url, lease=3600) as connected:
        yield connected


def test_close_keeps_the_key_of_a_running_job(server, client, caplog):
    """REQ-SHUT-OPTION REQ-SHUT-LEFT"""
    with pytest.raises(ticketing.LostError), client.acquire("job"):
        client.close()
    assert server.counters().tickets == 1
    (warning,) = caplog.messages
    assert "1 unreleased ticket ('job')" in warning


def test_a_collected_client_keeps_the_key_of_a_running_job(server, caplog):
    ticketing.sync.connect(server.url, lease=3600).acquire("job")
    gc.collect()
    eventually(lambda: "1 unreleased ticket ('job')" in caplog.text)
    assert "dropped without close(); its tickets will expire" in caplog.text
    assert server.counters().tickets == 1


def test_a_job_that_hears_of_the_close_frees_its_key(server, client, caplog):
    def job(ticket):
        with ticket:
            working.set()
            ticket.wait_lost(LONG)

    working = threading.Event()
    with ThreadPoolExecutor() as pool:
        ended = pool.submit(job, client.acquire("job"))
        assert working.wait(LONG)
        client.close()
    assert ended.exception().reason is ticketing.LostReason.CLOSED
    assert (server.counters().tickets, caplog.messages) == (0, [])


def test_a_block_that_a_close_has_prevented_frees_its_key(server, caplog):
    async def main():
        client = await ticketing.connect(server.url, lease=3600)
        ticket = await client.acquire("job")
        closed = asyncio.create_task(client.close())
        await ticket.wait_lost()
        with pytest.raises(ticketing.LostError):
            await ticket.__aenter__()
        await closed

    run(main)
    assert (server.counters().tickets, caplog.messages) == (0, [])


def test_close_cancels_asyncio_blocks_and_delivers_their_releases(server, caplog):
    async def job(client, key, working):
        async with client.acquire(key):
            await working.wait()
            await asyncio.Event().wait()

    async def main():
        working = asyncio.Barrier(4)
        async with ticketing.connect(server.url, lease=3600) as client:
            jobs = [asyncio.create_task(job(client, key, working)) for key in "abc"]
            await working.wait()
        return await asyncio.gather(*jobs, return_exceptions=True)

    assert [type(error) for error in run(main)] == 3 * [ticketing.LostError]
    assert (server.counters().tickets, caplog.messages) == (0, [])


@pytest.mark.skipif(sys.platform == "win32", reason="needs SIGTERM")
def test_an_exit_in_a_signal_handler_frees_the_keys_of_its_blocks(server):
    program = f"""
        import os, signal, sys, time, ticketing.sync
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        with ticketing.sync.connect(lease=3600) as client, client.acquire("a"), client.acquire("b"):
            os.kill(os.getpid(), {signal.SIGTERM})
            time.sleep(LONG)
    """
    assert run_program(program, server.url).stderr == ""
    assert server.counters().tickets == 0


@pytest.mark.parametrize("keys", [["k"], ["k", "l"]], ids=["a key", "a set"])
def test_an_event_cancels_a_waiter_and_leaves_no_request(server, client, keys):
    stopping = threading.Event()
    acquire, what = (client.acquire, "k") if len(keys) == 1 else (client.acquire_set, keys)
    with ThreadPoolExecutor() as pool, client.acquire("k"):
        waiter = pool.submit(acquire, what, cancel=stopping)
        eventually(lambda: client.inspect("k").waiter_count == 1)
        stopping.set()
        with pytest.raises(CancelledError):
            waiter.result(LONG)
        eventually(lambda: client.inspect("k").waiter_count == 0)
    assert_empty(server)


class CountingEvent(threading.Event):
    checks = 0

    def is_set(self):
        self.checks += 1
        return super().is_set()


def test_a_waiter_that_can_be_cancelled_keeps_its_place(client):
    def turn(**options):
        with client.acquire("k", **options) as ticket:
            return ticket.token

    stopping = CountingEvent()
    with ThreadPoolExecutor() as pool, client.acquire("k"):
        first = pool.submit(turn, cancel=stopping)
        eventually(lambda: client.inspect("k").waiter_count == 1)
        second = pool.submit(turn)
        eventually(lambda: client.inspect("k").waiter_count == 2)
        seen = stopping.checks
        eventually(lambda: stopping.checks > seen + 1)
    assert first.result() < second.result()


def test_a_grant_after_the_cancellation_is_released(server, client):
    stopping = threading.Event()
    with ThreadPoolExecutor() as pool, client.acquire("k"):
        waiter = pool.submit(client.acquire, "k", cancel=stopping)
        eventually(lambda: client.inspect("k").waiter_count == 1)
        stopping.set()
    with pytest.raises(CancelledError):
        waiter.result()
    assert_empty(server)


@pytest.fixture(params=["real", "fake"])
def either(request):
    return request.getfixturevalue("client") if request.param == "real" else FakeSyncClient()


def test_a_cancelled_call_takes_no_free_key(either):
    stopping = threading.Event()
    stopping.set()
    with pytest.raises(CancelledError):
        either.acquire("k", cancel=stopping)
    with pytest.raises(CancelledError):
        either.acquire_set(["k"], cancel=stopping)
    with pytest.raises(ticketing.InvalidArgumentError, match="cancel must be a threading"):
        either.acquire("k", cancel=True)
    assert either.inspect("k").holder_count == 0


@pytest.mark.parametrize("end", ["release", "hand_over"])
def test_a_loop_of_timed_waits_ends_after_a_release(either, end):
    ticket = either.acquire("k")
    assert ticket.wait_lost(0) is None
    getattr(ticket, end)()
    assert ticket.wait_lost(LONG) is None
    with pytest.raises(ticketing.NotHeldError):
        ticket.wait_lost(LONG)
    assert ticket.wait_lost() is None
