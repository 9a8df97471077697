"""Tests that no process of a job outlives its key, even if it has left the job's process group."""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import ticketing.sync
from shell import COMMAND, Run, environment, running
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerProcess, ServerThread
from waiting import LONG

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has subreapers")

# Each worker reads from the test's pipe, so it can't outlive the test.
WORKER = "sh -c 'trap \"\" TERM INT HUP; echo $$; exec cat <&3 >/dev/null 2>&1'"
ESCAPES = (
    f"timeout 600 {WORKER} &",
    f"setsid {WORKER} &",
    f"(setsid env -i {WORKER} &);",
)
TRAP = "trap 'exit 7' TERM INT HUP;"


def is_alive(pid: int) -> bool:
    """Return whether a process exists and is not a zombie."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            return stat.read().rpartition(b")")[2].split()[0] != b"Z"
    except FileNotFoundError, ProcessLookupError:
        return False


@contextmanager
def job(url: str, *options: str, trap: str = "", rest: str = "wait") -> Iterator[Job]:
    """Run a script that starts a worker in each way that leaves the process group."""
    script = f"exec 3<&0; {trap} echo $TICKETING_TOKEN; {' '.join(ESCAPES)} {rest}"
    with running(url, "k", "--kill-after", "200ms", *options, script=script) as run:
        yield Job(run, url)


class Job:
    """A running script and its workers."""

    def __init__(self, run: Run, url: str) -> None:
        self.run = run
        self.url = url
        self.token = run.read_line()
        self.workers = [int(run.read_line()) for _ in ESCAPES]

    def survivors(self) -> list[int]:
        """Return the workers that are still running."""
        return list(filter(is_alive, self.workers))

    def survivors_under_next_holder(self) -> list[int]:
        """Wait for the key, and return the workers that are running when it is granted."""
        with ticketing.sync.connect(self.url) as client, client.acquire("k", wait_timeout=LONG):
            return self.survivors()


def signal_run(number: int) -> Callable[[Run], None]:
    return lambda run: run.process.send_signal(number)


@pytest.mark.parametrize(
    ("trap", "end", "code"),
    [
        pytest.param("", signal_run(signal.SIGTERM), -signal.SIGTERM, id="term"),
        pytest.param("", signal_run(signal.SIGKILL), -signal.SIGKILL, id="kill"),
        pytest.param("", lambda run: os.killpg(run.process.pid, 9), -9, id="kill-group"),
        pytest.param("", lambda run: os.kill(run.command, 9), -9, id="kill-command"),
        pytest.param(TRAP, signal_run(signal.SIGTERM), 7, id="trapped-term"),
        pytest.param(TRAP, signal_run(signal.SIGINT), 7, id="trapped-int"),
    ],
)
def test_all_descendants_end_before_the_key_moves_on(
    server: ServerThread, trap: str, end: Callable[[Run], None], code: int
) -> None:
    with ThreadPoolExecutor() as pool, job(server.url, "--lease", "10m", trap=trap) as started:
        next_holder = pool.submit(started.survivors_under_next_holder)
        eventually(lambda: server.counters().waiters_attached == 1)
        end(started.run)
        assert next_holder.result() == []
        assert started.run.end()[0] == code


def test_all_descendants_end_with_the_keeper() -> None:
    with ServerThread() as own, job(own.url) as started:
        os.kill(started.run.keeper, signal.SIGKILL)
        assert started.run.process.wait(LONG) == 76
        assert started.survivors() == []


def test_all_descendants_end_after_a_forced_release(server: ServerThread) -> None:
    with job(server.url, "--lease", "3s") as started, ticketing.sync.connect(server.url) as client:
        client.adopt(f"{started.token}:k").release()
        assert started.run.process.wait(LONG) == 76
        assert started.survivors() == []


@pytest.mark.slow
def test_all_descendants_end_if_the_lease_can_not_be_renewed() -> None:
    with ServerProcess() as own, job(own.url, "--lease", "3s", "--kill-after", "1h") as started:
        own.kill()
        assert started.run.process.wait(LONG) == 76
        assert started.survivors() == []


def test_with_close_background_processes_survive_a_normal_exit(server: ServerThread) -> None:
    with job(server.url, "--close", rest="exit 3") as started:
        assert started.run.process.wait(LONG) == 3
        assert started.survivors_under_next_holder() == started.workers


def test_the_command_can_signal_its_parent(server: ServerThread) -> None:
    with running(server.url, "k", script=f"{TRAP} kill $PPID; read never") as run:
        assert run.process.wait(LONG) == 7


def test_children_inherited_from_the_caller_are_left_alone() -> None:
    run = shlex.join([*COMMAND, "run", "k", "--", "sh", "-c", "kill -9 $PPID; read never"])
    script = f"exec 3<&0; {WORKER} & exec {run}"
    with (
        ServerThread() as own,
        subprocess.Popen(
            ["sh", "-c", script],
            env=environment(own.url),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as caller,
    ):
        assert caller.stdout is not None
        bystander = int(caller.stdout.readline())
        assert caller.wait(LONG) == 76
        assert is_alive(bystander)
