"""Tests how the blocking client handles an interrupt at any point in a call or a block."""

import dis
import itertools
import random
import signal
import sys
import threading
import time
import types
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from sys import monitoring
from typing import Any

import pytest
import ticketing.sync
from ticketing import _sync_ticket, _ticket_facts
from ticketing._driver import base, hook, runner, thread
from ticketing._host import threads
from ticketing_server.testing import ServerThread
from waiting import LONG

OWN_FILES = {
    module.__file__
    for module in (ticketing.sync, _sync_ticket, _ticket_facts, base, hook, runner, thread, threads)
}
INSTRUCTION = monitoring.events.INSTRUCTION


class Interrupt(BaseException):
    """The exception that the signal handler raises."""


def assert_free(client: ticketing.sync.Client, moment: object) -> None:
    """Check that the key is free again after a `with` block has been interrupted."""
    try:
        client.acquire("k", wait_timeout=LONG).release()
    except ticketing.WaitTimeoutError:
        pytest.fail(f"interrupted at {moment}: the key is still held")


def returns_a_ticket(code: types.CodeType, offset: int) -> bool:
    """Return whether an instruction is the `return` that passes a ticket to its caller.

    CPython runs no signal handler there, and no `try` statement can cover it.
    """
    is_return = dis.opname[code.co_code[offset]] == "RETURN_VALUE"
    return is_return and code.co_name in ("call", "_ticket_of", "_acquire", "acquire")


class Tracer:
    """A block that raises Interrupt at this thread's n-th instruction in the client's code.

    `sys.settrace` won't do: it stops reporting instructions once a thread has had a profiler.
    """

    def __init__(
        self, interrupt_at: int, before: Callable[[], object] = lambda: None, spare: str = ""
    ) -> None:
        self._left = interrupt_at
        self._before = before
        # Python discards a finalizer's exception.
        self._spared = ("__del__", spare)
        self._thread = threading.get_ident()
        self.moment = ""

    def __enter__(self) -> None:
        monitoring.use_tool_id(monitoring.DEBUGGER_ID, "interrupts")
        monitoring.register_callback(monitoring.DEBUGGER_ID, INSTRUCTION, self._step)
        monitoring.set_events(monitoring.DEBUGGER_ID, INSTRUCTION)

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> bool:
        monitoring.free_tool_id(monitoring.DEBUGGER_ID)
        return kind is Interrupt

    def _step(self, code: types.CodeType, offset: int) -> None:
        if code.co_filename not in OWN_FILES or threading.get_ident() != self._thread:
            return
        if code.co_name in self._spared or returns_a_ticket(code, offset):
            return
        self._left -= 1
        if self._left == 0:
            self.moment = f"{code.co_qualname}:{sys._getframe(1).f_lineno} (offset {offset})"
            self._before()
            raise Interrupt


def use_and_keep(client: ticketing.sync.Client, tracer: Tracer) -> bool:
    """Run a `with` block under `tracer`, and check that the key is released afterwards.

    Keep a reference to the ticket, so that garbage collection can't release it and hide a leak.
    """
    with tracer, client.acquire("k", wait_timeout=LONG) as _ticket:
        pass
    assert_free(client, tracer.moment)
    return bool(tracer.moment)


@pytest.mark.slow
def test_an_interrupt_at_any_step_leaves_nothing_behind(server: ServerThread) -> None:
    """REQ-STOP-CLEAN: the key is released no matter where the interrupt occurs."""
    steps = 0
    with ticketing.sync.connect(server.url, lease=10 * LONG) as client:
        while use_and_keep(client, Tracer(steps + 1)):
            steps += 1
    assert steps > 500


class Bystander:
    """Another thread, which calls the client just before the main thread is interrupted."""

    def __init__(self, client: ticketing.sync.Client, pool: ThreadPoolExecutor) -> None:
        self._client = client
        self._pool = pool
        self._waits = threading.Event()
        self.call: Future[None] | None = None

    def begin(self) -> None:
        """Start the call, and return when it has to wait for something."""
        self.call = self._pool.submit(self._ping)
        assert self._waits.wait(LONG)

    def _ping(self) -> None:
        def notice(_frame: types.FrameType, event: str, function: Any) -> None:
            if event == "c_call" and function.__name__ in ("acquire", "poll", "sleep"):
                self._waits.set()

        sys.setprofile(notice)
        try:
            self._client.ping()
        finally:
            sys.setprofile(None)
            self._waits.set()


def client_threads() -> set[threading.Thread]:
    return {one for one in threading.enumerate() if one.name.startswith("ticketing-")}


def assert_ended(started: set[threading.Thread]) -> None:
    for one in started:
        one.join(LONG)
        assert not one.is_alive(), one.name


@pytest.mark.slow
def test_an_interrupt_at_any_step_of_a_lazy_clients_first_call_harms_no_other_call(
    server: ServerThread,
) -> None:
    """REQ-STOP-CLEAN REQ-SHUT-ENDS: no key stays held, and no thread outlives the client."""
    earlier = client_threads()
    with ThreadPoolExecutor(1) as pool:
        for step in itertools.count(1):
            with ticketing.sync.connect(server.url, lease=10 * LONG, lazy=True) as client:
                bystander = Bystander(client, pool)
                if not use_and_keep(client, Tracer(step, bystander.begin)):
                    break
                bystander.call.result(LONG)
            assert_ended(client_threads() - earlier)
    assert step > 1000


@pytest.mark.parametrize("name", ["ticketing-logs", "ticketing-client"])
def test_an_interrupt_while_a_thread_starts_harms_no_other_call(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """REQ-STOP-OWN: only the interrupted caller gets an error."""
    start, earlier = threading.Thread.start, client_threads()

    def start_and_interrupt(self: threading.Thread) -> None:
        start(self)
        if self.name == name:
            monkeypatch.setattr(threading.Thread, "start", start)
            bystander.begin()
            raise Interrupt

    with ThreadPoolExecutor(1) as pool, ticketing.sync.connect(server.url, lazy=True) as client:
        bystander = Bystander(client, pool)
        monkeypatch.setattr(threading.Thread, "start", start_and_interrupt)
        with pytest.raises(Interrupt):
            client.ping()
        bystander.call.result(LONG)
        client.ping()
    assert_ended(client_threads() - earlier)


def test_a_release_that_has_begun_outlasts_an_interrupt_at_any_step(server: ServerThread) -> None:
    """REQ-STOP-CLEAN: no `with` block protects this ticket."""
    with ticketing.sync.connect(server.url, lease=10 * LONG) as client:
        for step in itertools.count(1):
            ticket, tracer = client.acquire("k"), Tracer(step, spare="release")
            with tracer:
                ticket.release()
            if not tracer.moment:
                break
            assert_free(client, tracer.moment)
    assert step > 150


@pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="needs POSIX timers")
@pytest.mark.parametrize("kept", [False, True], ids=["dropped", "kept"])
@pytest.mark.slow
def test_a_signal_at_a_random_moment_leaves_nothing_behind(
    server: ServerThread, pytestconfig: pytest.Config, kept: bool
) -> None:
    """REQ-STOP-CLEAN REQ-STOP-OWN: randomly timed interrupts never leave the key locked.

    The caller always gets the exception raised by the signal handler, never a locking error caused
    by the interrupt.
    """

    def interrupt(_signal: int, _frame: object) -> None:
        raise Interrupt

    old = signal.signal(signal.SIGALRM, interrupt)
    interrupted, ticket = 0, None
    moments = random.Random(1)
    try:
        with ticketing.sync.connect(server.url, lease=10 * LONG) as client:
            began = time.perf_counter()
            for _ in range(20):
                with client.acquire("k"):
                    pass
            usual_s = (time.perf_counter() - began) / 20
            while interrupted < pytestconfig.getoption("--interrupts", 300):
                try:
                    signal.setitimer(signal.ITIMER_REAL, moments.uniform(1e-6, 1.2 * usual_s))
                    if kept:
                        with client.acquire("k", wait_timeout=LONG) as ticket:
                            pass
                    else:
                        with client.acquire("k", wait_timeout=LONG):
                            pass
                    signal.setitimer(signal.ITIMER_REAL, 0)
                    continue
                except Interrupt:
                    interrupted += 1
                assert_free(client, f"random moment {interrupted}")
            del ticket
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, old)
