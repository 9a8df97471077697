"""Tests what Ctrl-C does to the workers of a job that has the terminal and catches it."""

import os
import shutil
import signal
import sys
from contextlib import closing, suppress

import pytest
from shell import CTRL_C, TICKETING, is_alive, open_bash, started
from waiting import assert_empty

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or not shutil.which("bash"), reason="needs Linux and bash"
)
CTRL_BACKSLASH = "\x1c"
SCRIPTS = {
    "sleeper": "echo up $$; exec sleep 600",
    "stubborn": "trap '' INT QUIT TERM; echo up $$; exec sleep 600",
    "careful": "trap 'echo tidying; exec sleep 600' TERM; sleep 600 & echo up $$; wait",
}


@pytest.fixture
def screen(server, tmp_path):
    """An interactive shell in a folder with the scripts."""
    for name, text in SCRIPTS.items():
        (tmp_path / name).write_text(text)
    with closing(open_bash(server.url)) as opened:
        opened.type(f"cd {tmp_path}\n")
        opened.expect("prompt> ")
        yield opened


@pytest.fixture
def next_process(screen):
    """A function that waits for a script's process id. The process is killed after the test."""
    pids = []

    def wait():
        pids.append(started(screen))
        return pids[-1]

    yield wait
    for pid in filter(is_alive, pids):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


@pytest.fixture
def run(screen, tmp_path):
    """A function that starts a job from the prompt."""

    def type_line(job, kill_after="100ms", before=""):
        (tmp_path / "job").write_text(job)
        screen.type(f"{before} {TICKETING} run k --kill-after {kill_after} -- bash job\n")

    return type_line


@pytest.mark.parametrize(
    ("key", "trap", "code"),
    [
        pytest.param(CTRL_C, "exit 0", 0, id="success"),
        pytest.param(CTRL_BACKSLASH, "exit 0", 0, id="quit"),
        pytest.param(CTRL_C, "sleep 3; exit 1", 1, id="late failure", marks=pytest.mark.slow),
    ],
)
def test_the_key_is_held_until_the_worker_has_ended(
    server, screen, run, next_process, key, trap, code
):
    run(f"trap '{trap}' INT QUIT; sh careful & wait", kill_after="10m")
    worker = next_process()
    screen.wait_until_idle()
    screen.type(key)
    assert screen.expect("tidying|prompt> ") == "tidying"
    assert server.counters().tickets == 1
    os.kill(worker, signal.SIGKILL)
    screen.expect("prompt> ")
    assert_empty(server)
    screen.type("echo code $?\n")
    screen.expect(f"code {code}\r")


@pytest.mark.parametrize("wrapper", ["nohup", "timeout 600"])
@pytest.mark.parametrize("caller", ["", """bash -c '"$@"; :' bash"""])
def test_a_worker_that_ignores_signals_is_killed(screen, run, next_process, wrapper, caller):
    run(f"trap 'exit 0' INT; {wrapper} sh stubborn | cat & wait", before=caller)
    worker = next_process()
    screen.type(CTRL_C)
    screen.expect("prompt> ")
    assert not is_alive(worker)


@pytest.mark.parametrize(
    "start",
    [
        pytest.param("sh stubborn & setsid sh sleeper", id="siblings"),
        # This daemon never collects its child, which therefore remains as a zombie.
        pytest.param("sh -c 'sh stubborn & exec setsid sh sleeper'", id="parent and child"),
    ],
)
def test_a_daemon_beside_the_worker_is_spared(server, screen, run, next_process, start):
    run(f"trap 'exit 0' INT; {start} & wait")
    worker, daemon = sorted([next_process(), next_process()], key=lambda pid: os.getsid(pid) == pid)
    screen.type(CTRL_C)
    screen.expect("prompt> ")
    assert not is_alive(worker)
    assert is_alive(daemon)
    assert server.counters().tickets == 0


@pytest.mark.parametrize(("before", "key"), [("", ""), ("trap '' INT;", CTRL_C)])
def test_a_job_that_was_not_interrupted_spares_its_worker(screen, run, next_process, before, key):
    run("sh sleeper & read line", before=before)
    worker = next_process()
    screen.type(f"{key}\n")
    screen.expect("waiting for them")
    assert is_alive(worker)
