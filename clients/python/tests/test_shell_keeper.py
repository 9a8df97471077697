"""Tests the keeper, the process that holds the ticket for `ticketing run`, at its worst moments."""

import os
import signal

import pytest
import ticketing.sync
from shell import Run, is_group_alive, running, take
from ticketing._cli.signals import send_to_group
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread
from waiting import assert_empty


def test_the_command_never_starts_if_the_front_process_is_killed_first(
    server: ServerThread,
) -> None:
    with ticketing.sync.connect(server.url) as client, client.acquire("k"):
        run = Run(server.url, ["k", "--lease", "10m"], "true")
        eventually(lambda: server.counters().waiters_attached == 1)
        run.process.send_signal(signal.SIGSTOP)
    run.process.kill()
    take(server.url, "k")
    assert run.read_line() == ""
    assert run.end()[0] == -signal.SIGKILL


def test_a_loss_after_the_command_has_ended_keeps_its_exit_code(server: ServerThread) -> None:
    options = ("k", "--lease", "3s", "--at-least", "1h")
    with running(server.url, *options, script="echo $TICKETING_TOKEN") as run:
        token = run.read_line()
        eventually(lambda: not send_to_group(run.command, 0))
        with ticketing.sync.connect(server.url) as client:
            client.adopt(f"{token}:k").release()
        assert run.end()[0] == 0


def test_a_loss_that_is_noticed_only_after_the_command_exits_with_76(server: ServerThread) -> None:
    with running(server.url, "k", script="echo $TICKETING_TOKEN; read go") as run:
        keeper = run.keeper
        os.kill(keeper, signal.SIGSTOP)
        try:
            with ticketing.sync.connect(server.url) as client:
                client.adopt(f"{run.read_line()}:k").release()
            assert run.process.stdin is not None
            print(file=run.process.stdin, flush=True)
            eventually(lambda: not is_group_alive(run.command))
        finally:
            os.kill(keeper, signal.SIGCONT)
        assert run.end()[0] == 76
    assert_empty(server)


@pytest.mark.parametrize("group", [-1, 0, 1])
def test_no_signal_is_ever_sent_to_all_processes(group: int) -> None:
    with pytest.raises(ValueError, match="not the process group"):
        send_to_group(group, 0)  # Signal 0 does nothing, even if it is sent.
