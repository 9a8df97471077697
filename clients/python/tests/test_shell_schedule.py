"""Tests what a scheduled job needs from `ticketing run`: `--at-least` and `--at-most`."""

import select
import signal
import socket
import time
from collections.abc import Iterator

import pytest
import ticketing.sync
from shell import Run, finish, is_group_alive, running
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerProcess, ServerThread
from waiting import LONG, UNIT, assert_empty

DEAF = 'trap "echo asked" TERM; echo ready; while :; do sleep 0.05; done'


@pytest.fixture
def own() -> Iterator[ServerThread]:
    with ServerThread() as server:
        yield server


def test_a_hung_job_is_ended_with_a_code_of_its_own(server: ServerThread) -> None:
    options = ("k", "--at-most", "200ms", "--quiet", "-E", "0")
    with running(server.url, *options, script="sleep 600 & sleep 600") as run:
        assert run.end() == (
            124,
            "ticketing: the command has run for its --at-most of 0.2 s: ending the command\n",
        )
        assert not is_group_alive(run.command)
    assert_empty(server)


def test_a_job_that_ends_in_time_keeps_its_code(server: ServerThread) -> None:
    done = finish(server.url, "run", "k", "--at-most", "1h", "-c", "exit 3")
    assert (done.returncode, done.stderr) == (3, "")


@pytest.mark.slow
def test_a_hung_job_that_ignores_sigterm_keeps_its_key_until_it_is_killed(
    own: ServerThread,
) -> None:
    options = ("k", "--at-most", str(UNIT), "--kill-after", str(UNIT))
    with running(own.url, *options, script=DEAF) as run:
        assert (run.read_line(), run.read_line()) == ("ready", "asked")
        eventually(lambda: own.counters().tickets == 0)
        assert not is_group_alive(run.command)
        assert run.end()[0] == 124


@pytest.mark.slow
def test_the_wait_for_the_key_does_not_count_towards_the_time_limit(own: ServerThread) -> None:
    with ticketing.sync.connect(own.url) as client, client.acquire("k"):
        run = Run(own.url, ["k", "--at-most", str(2 * UNIT), "--quiet"], "sleep 0.1")
        eventually(lambda: own.counters().waiters_attached == 1)
        time.sleep(2 * UNIT)
    assert run.end() == (0, "")


@pytest.mark.slow
def test_a_hung_job_keeps_its_minimum_hold(server: ServerThread) -> None:
    began = time.monotonic()
    done = finish(server.url, "run", "k", "--at-most=1ms", "--at-least=2s", "-c", "sleep 600")
    assert done.returncode == 124
    assert time.monotonic() > began + 2


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_run_that_is_ended_during_its_hold_releases_when_the_hold_is_over(
    own: ServerThread, number: signal.Signals
) -> None:
    began = time.monotonic()
    with running(own.url, "k", "--lease", "1h", "--at-least", str(3 * UNIT), script="true") as run:
        eventually(lambda: not is_group_alive(run.command))
        run.process.send_signal(number)
        assert_empty(own)
        assert time.monotonic() > began + 3 * UNIT
    assert own.counters().tickets_ended["lease_over"] == 0


def test_the_rest_of_a_hold_keeps_no_pipe_open(own: ServerThread) -> None:
    options = ("k", "--lease", "1h", "--at-least", "30m")
    with running(own.url, *options, script="echo $TICKETING_TOKEN") as run:
        token = run.read_line()
        eventually(lambda: not is_group_alive(run.command))
        run.process.kill()
        assert run.end() == (-signal.SIGKILL, "")
        assert finish(own.url, "release", f"{token}:k").returncode == 0
        eventually(lambda: not own.call(lambda service: service.server.sockets))


def test_a_hold_that_is_too_long_for_a_lease_is_not_released() -> None:
    with (
        ServerThread(max_lease="10m") as own,
        running(own.url, "k", "--lease", "10m", "--at-least", "1h", script="true") as run,
    ):
        eventually(lambda: not is_group_alive(run.command))
        run.process.kill()
        assert "lease" in run.end()[1]
        assert own.counters().tickets == 1


@pytest.mark.slow
def test_a_job_that_is_ended_by_an_outage_keeps_its_minimum_hold() -> None:
    """The server returns just after the job was ended, in time for a release."""
    options = ("k", "--lease", "8s", "--at-least", "1h")
    with ServerProcess() as server, running(server.url, *options, script="sleep 600") as run:
        server.send_signal(signal.SIGSTOP)
        eventually(lambda: not is_group_alive(run.command))
        server.send_signal(signal.SIGCONT)
        with ticketing.sync.connect(server.url) as client:
            time.sleep(0.5)
            assert client.try_acquire("k") is None


@pytest.mark.slow
def test_a_tick_that_gets_its_key_late_is_skipped(own: ServerThread) -> None:
    """Another machine may have run this tick in the meantime, and finished its hold."""
    with socket.create_server(("127.0.0.1", 0)) as slow:
        url = f"ticketing://127.0.0.1:{slow.getsockname()[1]}"
        run = Run(url, ["k", "-n", "-q", "--at-least", "1s", "-E", "0"], "true")
        slow.settimeout(LONG)
        with slow.accept()[0] as near:
            time.sleep(1.1)
            with socket.create_connection(own.address) as far:
                other = {near: far, far: near}
                while data := (ready := select.select(other, [], [], LONG)[0][0]).recv(4096):
                    other[ready].sendall(data)
    assert run.read_line() == ""
    code, errors = run.end()
    assert code == 69
    assert "too late for this run" in errors
    assert own.counters().tickets == 0
