"""Tests how the blocking client's callers and its thread wake each other."""

import os
import signal
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
import ticketing.sync
from programs import run_program
from ticketing._driver import runner, thread
from ticketing._host import threads
from ticketing._host.threads import HAS_EVENTFD, SocketPair
from ticketing._options import Options
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread
from waiting import LONG, UNIT

needs_waker = pytest.mark.skipif(not HAS_EVENTFD, reason="only Linux has a waker for callers")


@pytest.fixture(params=[pytest.param(True, marks=needs_waker), False], ids=["Linux", "elsewhere"])
def _each_platform(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thread, "HAS_EVENTFD", request.param)
    monkeypatch.setattr(threads, "HAS_EVENTFD", request.param)


@pytest.fixture
def driver(_each_platform: None) -> Iterator[thread.ThreadDriver]:
    """A driver without a thread or a connection."""
    made = thread.ThreadDriver(Options().core_settings(), None, None)
    yield made
    made.stop()


def test_a_message_that_arrives_just_before_the_sleep_prevents_it(driver) -> None:
    driver.core.next_deadline_ns = lambda: driver.post(Mock())
    driver._waker = Mock(wraps=driver._waker)
    driver._wait()
    driver._waker.wait.assert_called_once_with(0)


def test_a_message_that_arrives_during_the_sleep_ends_it(driver) -> None:
    waker, seen = driver._waker, []

    def post_and_wait(_seconds: float) -> list[tuple[int, int]]:
        driver.post(Mock())
        seen.extend(waker.wait(0))
        return seen

    driver._waker = Mock(set=waker.set, wait=post_and_wait)
    driver._wait()
    assert seen
    assert waker.wait(0) == []


@pytest.mark.usefixtures("_each_platform")
def test_a_waiting_caller_is_served_after_a_reconnect(server: ServerThread) -> None:
    """The new socket usually gets the old one's descriptor, and must be watched all the same."""
    with ticketing.sync.connect(server.url) as client, ThreadPoolExecutor(1) as pool:
        with client.acquire("k"):
            waiting = pool.submit(client.acquire, "k")
            eventually(lambda: client.inspect("k").waiter_count, lambda: waiting)
            (connection,) = client._runner_here().driver.connections.values()
            connection.socket.shutdown(socket.SHUT_RDWR)
        waiting.result(LONG).release()


@pytest.mark.usefixtures("_each_platform")
def test_no_caller_misses_its_answer(server: ServerThread, monkeypatch: pytest.MonkeyPatch) -> None:
    """Callers don't look up by themselves here, so a missed wake-up ends in a timeout."""
    monkeypatch.setattr(runner, "_SIGNAL_POLL_S", 2 * LONG)
    with ticketing.sync.connect(server.url) as client, ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda n: client.acquire(f"k{n % 3}").release(), range(200), timeout=LONG))


@needs_waker
def test_a_wake_up_for_an_earlier_call_does_not_end_the_next(server: ServerThread) -> None:
    with ticketing.sync.connect(server.url) as client:
        (waker,) = wakers = client._runner_here().driver.wakers
        waker.set()
        with client.acquire("k") as ticket:
            waker.set()
            began = ticketing.monotonic()
            assert ticket.wait_lost(0.02) is None
            assert ticketing.monotonic() - began >= 0.02
            waker.set()
            with pytest.raises(ticketing.WaitTimeoutError):
                client.acquire("k", wait_timeout=0.01)
        assert wakers == [waker]


@needs_waker
def test_a_client_uses_two_descriptors_besides_its_connection(server: ServerThread) -> None:
    program = """
        import os, ticketing.sync

        before = len(os.listdir("/dev/fd"))
        with ticketing.sync.connect() as client, client.acquire("k"):
            print(len(os.listdir("/dev/fd")) - before)
    """
    assert run_program(program, server.url).stdout == "3\n"


@needs_waker
def test_a_kept_error_keeps_no_descriptor_open(server: ServerThread) -> None:
    """REQ-SHUT-ENDS: the error's traceback holds the call that borrowed the waker."""
    program = """
        import os, ticketing.sync

        before = os.listdir("/dev/fd")
        with ticketing.sync.connect() as client, client.acquire("k"):
            try:
                client.acquire("k", wait_timeout=0)
            except ticketing.HeldError as error:
                kept = error
        print(os.listdir("/dev/fd") == before)
    """
    assert run_program(program, server.url).stdout == "True\n"


WAIT_UNTIL_THE_HANDLER_HAS_RUN = """
        def interrupt_the_waiter():
            while not other.inspect("k").waiter_count:
                time.sleep(0.005)
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

        signal.signal(signal.SIGUSR1, handle)
        threading.Thread(target=interrupt_the_waiter).start()
"""
PRELUDE = "import os, signal, threading, time, ticketing.sync"


@pytest.mark.skipif(not hasattr(signal, "pthread_kill"), reason="needs POSIX signals")
@pytest.mark.slow
def test_a_signal_handler_that_blocks_a_waiting_call_delays_nothing(server: ServerThread) -> None:
    """REQ-HOST-APART: leases are renewed, a loss is noticed, and the handler can use the client."""
    program = f"""
        def handle(*_):
            print(short.wait_lost(LONG) is not None, renewed.wait_lost({2.5 * UNIT}))
            held.release()
            client.ping()

        client, other = ticketing.sync.connect(), ticketing.sync.connect()
        held = other.acquire("k")
        renewed = client.acquire("renewed", lease={2 * UNIT})
        short = client.acquire("short", lease={UNIT}, auto_extend=False)
        {WAIT_UNTIL_THE_HANDLER_HAS_RUN}
        client.acquire("k").release()
        renewed.release()
    """
    assert run_program(program, server.url, prelude=PRELUDE).stdout == "True None\n"


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_child_that_a_signal_handler_forks_leaves_its_parents_call(server: ServerThread) -> None:
    """REQ-FORK-NEW: otherwise the child would wait forever, and take its parent's wake-ups."""
    program = f"""
        def handle(*_):
            if os.fork():
                os.wait()
                held.release()

        client, other = ticketing.sync.connect(), ticketing.sync.connect()
        held = other.acquire("k")
        {WAIT_UNTIL_THE_HANDLER_HAS_RUN}
        try:
            client.acquire("k").release()
        except ticketing.ClosedError as error:
            client.ping()
            print(error, flush=True)
            os._exit(0)
        print("granted")
    """
    output = run_program(program, server.url, prelude=PRELUDE).stdout
    assert output == "the call belongs to the parent process\ngranted\n"


def test_a_wake_up_does_not_swallow_a_signal_handlers_timeout() -> None:
    """REQ-STOP-OWN: TimeoutError is an OSError, as is the error of a full socket."""
    pair = SocketPair()
    pair._writer = Mock(send=Mock(side_effect=[BlockingIOError, TimeoutError]))
    pair.wake()
    with pytest.raises(TimeoutError):
        pair.wake()
