"""Tests that `ticketing` releases each ticket that it gives up, because `close` doesn't."""

import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
import shell
import ticketing.sync
from shell import Run, finish
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread
from waiting import LONG, assert_empty

LEASE = ("--lease", "1h")
PRELUDE = """
import signal, sys
from ticketing._cli import calls, holder, keeper, main
from ticketing.sync import Ticket
"""


@pytest.fixture
def own() -> Iterator[ServerThread]:
    with ServerThread() as server:
        yield server


def patch(monkeypatch: pytest.MonkeyPatch, code: str) -> None:
    """Run `code` in the command's process, to reach a moment that is too short to hit by chance."""
    program = f"{PRELUDE}\n{code}\nsys.exit(main.main())"
    monkeypatch.setattr(shell, "COMMAND", (sys.executable, "-c", program))


def test_a_run_that_is_killed_between_the_grant_and_the_start(own: ServerThread) -> None:
    with ticketing.sync.connect(own.url) as client, client.acquire("k"):
        run = Run(own.url, ["k", "--quiet", *LEASE], "true")
        eventually(lambda: own.counters().waiters_attached == 1)
        run.process.send_signal(signal.SIGSTOP)
    run.process.kill()
    assert run.end() == (-signal.SIGKILL, "")
    assert_empty(own)


def test_a_grant_that_arrives_as_a_run_gives_up(
    own: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = """
def obtain(*arguments, obtain=holder.obtain):
    ticket = obtain(*arguments)
    print("granted", file=sys.stderr, flush=True)
    ticket.wait_lost()
    return ticket
holder.obtain = obtain
"""
    patch(monkeypatch, code)
    run = Run(own.url, ["k", *LEASE], "true")
    assert run.read_line(run.process.stderr) == "granted"
    run.process.terminate()
    assert run.end() == (-signal.SIGTERM, "")
    assert_empty(own)


def test_a_bug_in_the_keeper(own: ServerThread, monkeypatch: pytest.MonkeyPatch) -> None:
    patch(monkeypatch, "keeper._Keeper._watch = None")
    done = finish(own.url, "run", "k", *LEASE, "--", "sleep", "600")
    assert done.returncode == 70
    assert "unreleased" not in done.stderr
    assert_empty(own)


def test_a_ticket_that_expires_during_the_minimum_hold_is_left_to_the_server(
    own: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server's lease ends later than the client's, and other machines must still skip."""
    code = """
def watch(self, ticket, *arguments):
    ticket._held.expires_ns = 0
    return keeper.Exit.LOST
keeper._Keeper._watch = watch
"""
    patch(monkeypatch, code)
    done = finish(own.url, "run", "k", *LEASE, "--at-least", "1h", "--", "sleep", "600")
    assert done.returncode == 76
    assert "unreleased" not in done.stderr
    assert own.counters().tickets == 1


def test_a_signal_just_after_the_grant_of_acquire(
    own: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = """
def change(action, change=calls._on_ending_signals):
    if action is signal.SIG_IGN:
        signal.raise_signal(signal.SIGTERM)
    change(action)
calls._on_ending_signals = change
"""
    patch(monkeypatch, code)
    done = finish(own.url, "acquire", "k", *LEASE)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGTERM, "", "")
    assert_empty(own)


def test_a_signal_just_after_the_answer_to_extend(
    own: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    reference = finish(own.url, "acquire", "k", *LEASE).stdout.strip()
    patch(monkeypatch, "Ticket.hand_over = lambda self: signal.raise_signal(signal.SIGTERM)")
    done = finish(own.url, "extend", reference, *LEASE)
    assert (done.returncode, done.stderr) == (-signal.SIGTERM, "")
    assert_empty(own)


@pytest.mark.parametrize("keys", ["1", "10"])
def test_a_signal_to_bench(own: ServerThread, keys: str) -> None:
    command = [*shell.COMMAND, "bench", "--duration", "1h", "--keys", keys]
    with subprocess.Popen(
        command, env=shell.environment(own.url), stderr=subprocess.PIPE, text=True
    ) as bench:
        try:
            eventually(lambda: own.counters().grants_immediate > 0)
        finally:
            bench.terminate()
        assert "unreleased" not in bench.communicate(timeout=LONG)[1]
    assert own.counters().tickets == 0
