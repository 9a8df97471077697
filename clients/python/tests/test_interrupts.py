"""Tests how the blocking client handles an interrupt at any point in a `with` block."""

from __future__ import annotations

import itertools
import random
import signal
import sys
import time
import types
from typing import Any

import pytest
import ticketing.sync
from ticketing import _sync_ticket, _ticket_facts
from ticketing._driver import base, runner, thread
from ticketing._host import threads
from ticketing_server.testing import ServerThread
from waiting import LONG

OWN_FILES = {
    module.__file__
    for module in (ticketing.sync, _sync_ticket, _ticket_facts, base, runner, thread, threads)
}


class Interrupt(BaseException):
    """The exception that the signal handler raises."""


def assert_free(client: ticketing.sync.Client, moment: object) -> None:
    """Check that the key is free again after a `with` block has been interrupted."""
    try:
        client.acquire("k", wait_timeout=LONG).release()
    except ticketing.WaitTimeoutError:
        pytest.fail(f"interrupted at {moment}: the key is still held")


class Tracer:
    """A trace function that raises Interrupt on the n-th trace event in the client's code."""

    def __init__(self, interrupt_at: int) -> None:
        self._left = interrupt_at
        self.moment = ""

    def __call__(self, frame: types.FrameType, event: str, _arg: object) -> Any:
        if frame.f_code.co_filename not in OWN_FILES:
            return None
        frame.f_trace_opcodes = True
        self._left -= 1
        if self._left == 0:
            self.moment = f"{frame.f_code.co_qualname}:{frame.f_lineno} ({event})"
            raise Interrupt
        return self


def use_and_keep(client: ticketing.sync.Client, tracer: Tracer) -> bool:
    """Run a `with` block under `tracer`, and check that the key is released afterwards.

    Keep a reference to the ticket, so that garbage collection can't release it and hide a leak.
    """
    ticket = None
    try:
        sys.settrace(tracer)
        with client.acquire("k", wait_timeout=LONG) as ticket:
            pass
        sys.settrace(None)
    except Interrupt:
        pass
    finally:
        sys.settrace(None)
    assert_free(client, tracer.moment)
    del ticket  # Keeps the ticket reachable until here.
    return bool(tracer.moment)


@pytest.mark.slow
def test_an_interrupt_at_any_step_leaves_nothing_behind(server: ServerThread) -> None:
    """REQ-STOP-CLEAN: the key is released no matter where the interrupt occurs."""
    steps = 0
    with ticketing.sync.connect(server.url, lease=10 * LONG) as client:
        while use_and_keep(client, Tracer(steps + 1)):
            steps += 1
    assert steps > 100


def test_a_release_that_has_begun_outlasts_an_interrupt_at_any_step(server: ServerThread) -> None:
    """REQ-STOP-CLEAN: no `with` block protects this ticket."""
    with ticketing.sync.connect(server.url, lease=10 * LONG) as client:
        for step in itertools.count(1):
            ticket, tracer = client.acquire("k"), Tracer(step)
            try:
                sys.settrace(
                    lambda frame, *rest, tracer=tracer: (
                        None if frame.f_code.co_name == "release" else tracer(frame, *rest)
                    )
                )
                ticket.release()
                break
            except Interrupt:
                pass
            finally:
                sys.settrace(None)
            assert_free(client, tracer.moment)
    assert step > 50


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
