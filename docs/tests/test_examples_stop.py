"""Tests that the examples which run a command never leave it running without the key."""

import os
import select
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerThread

from tools.testing.code_blocks import code_blocks

DOCS = Path(__file__).parents[1]
SECRET = "known-to-the-clients-of-a-test"
KEY = "orders/42"
PATIENCE_S = 10 * TIME_SCALE
# The child ignores signals, and lives until the test closes its input.
WITH_A_CHILD = "exec 3<&0; (trap '' HUP INT TERM; echo $TICKETING_TOKEN; read line <&3) & wait"


@pytest.fixture
def server():
    with ServerThread(SECRET) as running:
        yield running


@pytest.fixture
def client(server):
    with ticketing.sync.connect(server.url, secret=SECRET) as connected:
        yield connected


@pytest.fixture
def start(server, tmp_path):
    variables = clean_environment() | {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "SERVER": server.url.partition("://")[2],
        "TICKETING_URL": server.url,
        "TICKETING_SECRET": SECRET,
    }

    def started(*words):
        if shutil.which(words[0]) is None:
            pytest.skip(f"{words[0]} is missing")
        process = subprocess.Popen(
            words, cwd=tmp_path, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield started


@pytest.fixture
def locked(start):
    text = (DOCS / "write-a-client.md").read_text("utf-8")
    (program,) = code_blocks(text, "perl")
    return lambda script, before="": start("perl", "-e", before + program, KEY, "sh", "-c", script)


def next_line(process):
    """Return a line of output, or "" once the process and all its descendants have ended."""
    assert select.select([process.stdout], [], [], PATIENCE_S)[0], "something is still running"
    return process.stdout.readline().decode().strip()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_a_signal_ends_the_command_and_its_children(locked, client, number):
    process = locked(WITH_A_CHILD)
    assert next_line(process)
    process.send_signal(number)
    assert next_line(process) == ""
    assert process.wait(PATIENCE_S) == 128 + number
    assert client.try_acquire(KEY)


def test_a_command_keeps_the_key_while_it_cleans_up(locked, client):
    process = locked(f"trap 'echo cleaning; read line; exit 5' TERM; {WITH_A_CHILD}")
    assert next_line(process)
    process.terminate()
    assert next_line(process) == "cleaning"
    assert client.try_acquire(KEY) is None
    process.stdin.close()
    assert process.wait(PATIENCE_S) == 5


def test_a_lost_key_ends_the_command_and_its_children(locked, client):
    process = locked(WITH_A_CHILD)
    client.adopt(f"{next_line(process)}:orders%2F42").release()
    assert next_line(process) == ""
    assert process.wait(PATIENCE_S) != 0


def test_a_killed_command_is_a_failure(locked):
    assert locked("kill -KILL $$").wait(PATIENCE_S) == 128 + signal.SIGKILL


def test_no_child_outlives_the_command(locked):
    process = locked("exec 3<&0; read line <&3 &")
    assert next_line(process) == ""
    assert process.wait(PATIENCE_S) == 0


def test_a_grant_that_ended_unread_starts_nothing(locked, client, server):
    # A command that is killed at once may have no time to print anything.
    report_forks = 'BEGIN { *CORE::GLOBAL::fork = sub () { print "forked"; CORE::fork } }'
    with client.acquire(KEY) as ticket:
        process = locked("true", before=report_forks)
        eventually(lambda: server.counters().waiters_attached == 1)
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
    client.adopt(f"{ticket.token + 1}:orders%2F42").release()
    process.send_signal(signal.SIGCONT)
    assert next_line(process) == ""
    assert process.wait(PATIENCE_S) != 0


def script_with_steps(folder, first, second="true"):
    """Write the two steps, and return the script of shell.md that runs them."""
    for name, line in (("first_step.sh", first), ("second_step.sh", second)):
        (folder / name).write_text(f"#!/bin/sh\n{line}\n")
        (folder / name).chmod(0o755)
    text = (DOCS / "shell.md").read_text("utf-8")
    (script,) = (code for code in code_blocks(text, "sh") if code.startswith("ticket="))
    return script


@pytest.mark.slow
@pytest.mark.parametrize("shell", ["sh", "bash", "zsh"])
def test_a_script_fails_if_its_lease_ends_in_the_last_step(start, tmp_path, shell):
    script = script_with_steps(tmp_path, "true", f"ticketing run --quiet {KEY} -- echo overtaken")
    process = start(shell, "-c", script.replace("5m", f"{2 * TIME_SCALE}s"))
    assert next_line(process) == "overtaken"
    assert process.wait(PATIENCE_S) == 76


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(("first", "second", "code"), [(0, 0, 0), (3, 0, 3), (0, 4, 4)])
def test_a_script_exits_as_its_steps_do(start, client, tmp_path, shell, first, second, code):
    process = start(shell, "-c", script_with_steps(tmp_path, f"exit {first}", f"exit {second}"))
    assert process.wait(PATIENCE_S) == code
    assert client.inspect(KEY).holder_count == 0


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_a_terminated_script_keeps_the_key_until_its_step_ends(start, client, tmp_path, shell):
    step = f"kill $PPID; ticketing run --wait 2s {KEY} -- true; echo $?"
    process = start(shell, "-c", script_with_steps(tmp_path, step))
    assert int(next_line(process)) == os.EX_TEMPFAIL
    assert process.wait(PATIENCE_S) != 0
    assert client.try_acquire(KEY)
