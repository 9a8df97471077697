"""Tests which processes of a job get SIGTERM, and when."""

import os
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from shell import PYTHON, Run, is_alive, is_stopped, running
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread
from waiting import LONG, UNIT, assert_empty, revoke

# The tasks end only after the main process has got its SIGTERM.
POOL = """
import os, signal, sys, time
from concurrent.futures import ProcessPoolExecutor

def task(flag):
    os.write(1, b"working\\n")
    while not os.path.exists(flag):
        time.sleep(0.02)

if __name__ == "__main__":
    with ProcessPoolExecutor(4) as pool:
        tasks = [pool.submit(task, sys.argv[1]) for _ in range(4)]
        signal.signal(signal.SIGTERM, lambda *_: os.write(1, b"draining\\n"))
        os.write(1, b"working\\n")
    print(sum(one.exception() is None for one in tasks), "finished")
"""
# A shell runs its trap only after the step in its foreground has ended.
TRAP = "trap 'echo trapped; exit 7' TERM;"
STEP = "sh -c 'echo $$; read go; echo finished'"


@contextmanager
def in_a_step(url: str, *options: str, wrapper: str = "") -> Iterator[tuple[Run, int]]:
    """Run a script with a trap. Yield the run and its token while the script waits for a step."""
    script = f"{TRAP} echo $TICKETING_TOKEN; {wrapper} {STEP}; echo next step"
    with running(url, "k", "--kill-after", "1h", *options, script=script) as run:
        token = int(run.read_line())
        run.read_line()
        yield run, token


def test_the_tasks_of_a_process_pool_finish(server: ServerThread, tmp_path: Path) -> None:
    (tmp_path / "pool.py").write_text(POOL)
    script = f"exec {PYTHON} '{tmp_path}/pool.py' '{tmp_path}/flag'"
    with running(server.url, "k", "--kill-after", "100ms", script=script) as run:
        assert [run.read_line() for _ in range(5)] == ["working"] * 5
        run.process.terminate()
        assert run.read_line() == "draining"
        assert server.counters().tickets == 1
        (tmp_path / "flag").touch()
        assert run.read_line() == "4 finished"
        assert run.end()[0] == 0
    assert_empty(server)


@pytest.mark.parametrize("wrapper", ["", "timeout 600"])
def test_the_rest_get_sigterm_once_the_command_has_ended(
    server: ServerThread, tmp_path: Path, wrapper: str
) -> None:
    (tmp_path / "helper").write_text(
        "trap 'echo asked; read end; exit' TERM; echo $$\n"
        "while read question; do echo undisturbed; done"
    )
    script = (
        f"cd '{tmp_path}'; exec 3<&0; trap 'echo draining; read end <fifo; exit 7' TERM;"
        f" {wrapper} sh helper <&3 & wait"
    )
    os.mkfifo(tmp_path / "fifo")
    with running(server.url, "k", "--kill-after", "1h", script=script) as run:
        helper = int(run.read_line())
        run.process.terminate()
        assert run.read_line() == "draining"
        print(file=run.process.stdin, flush=True)
        assert run.read_line() == "undisturbed"
        (tmp_path / "fifo").write_text("")
        assert run.read_line() == "asked"
        assert not is_alive(run.command)
        assert server.counters().tickets == 1
        assert run.end()[0] == 7
        assert not is_alive(helper)
    assert_empty(server)


def test_the_script_of_the_manual_stops_in_its_step(server: ServerThread) -> None:
    page = (Path(__file__).parents[3] / "docs/shell.md").read_text("utf-8")
    (script,) = re.findall(r"(?m)^ticketing run export -- sh -c '(.*)'$", page)
    script = script.replace("sleep 3", "sh -c 'echo $$; exec sleep 600'")
    with running(server.url, "k", "--kill-after", "1h", script=script) as run:
        step = int(run.read_line())
        run.process.terminate()
        assert run.read_line() == "stopping"
        assert run.end() == (1, "")
        assert not is_alive(step)


@pytest.mark.slow
def test_a_script_with_a_trap_finishes_its_step(server: ServerThread) -> None:
    script = f"{TRAP} sh -c 'echo ready; sleep {UNIT}; echo finished'; echo next step"
    with running(server.url, "k", "--kill-after", "1ms", script=script) as run:
        assert run.read_line() == "ready"
        run.process.terminate()
        assert (run.read_line(), run.read_line()) == ("finished", "trapped")
        assert run.end()[0] == 7


def test_sigterm_wakes_a_stopped_command(server: ServerThread) -> None:
    with running(server.url, "k", script=f"{TRAP} kill -STOP $$") as run:
        eventually(lambda: is_stopped(run.command))
        run.process.terminate()
        assert run.process.wait(LONG) == 7


@pytest.mark.parametrize("wrapper", ["", "timeout 600"])
@pytest.mark.parametrize("is_draining", [False, True])
def test_a_lost_ticket_signals_all_at_once(
    server: ServerThread, wrapper: str, is_draining: bool
) -> None:
    with in_a_step(server.url, wrapper=wrapper) as (run, token):
        if is_draining:
            run.process.terminate()
        revoke(server, "k", token)
        assert run.read_line() == "trapped"
        assert run.process.wait(LONG) == 76


@pytest.mark.slow
@pytest.mark.parametrize("is_draining", [False, True])
def test_at_most_signals_all_at_once(server: ServerThread, is_draining: bool) -> None:
    with in_a_step(server.url, "--at-most", str(2 * UNIT)) as (run, _):
        if is_draining:
            run.process.terminate()
        assert run.read_line() == "trapped"
        assert run.process.wait(LONG) == 124


def test_sigint_reaches_a_step_that_the_script_waits_for(server: ServerThread) -> None:
    script = f"trap 'exit 7' INT; timeout 600 {STEP}"
    with running(server.url, "k", script=script) as run:
        run.read_line()
        run.process.send_signal(signal.SIGINT)
        assert run.process.wait(LONG) == 7
