"""Starts the `ticketing` command, optionally in a terminal, and finds its processes."""

import atexit
import os
import pty
import re
import select
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

import ticketing.sync
from ticketing._cli.signals import IGNORED_BY_PYTHON
from ticketing_conformance.polling import eventually
from ticketing_server.driver.environment import clean_environment
from waiting import LONG

COMMAND = (sys.executable, "-m", "ticketing._cli")

# Tests type these paths inside several levels of quotes, so they go through links with plain names.
_LINKS = tempfile.TemporaryDirectory()
atexit.register(_LINKS.cleanup)
TESTS = Path(_LINKS.name, "tests")
TESTS.symlink_to(Path(__file__).parent)
PYTHON = Path(_LINKS.name, "python", *Path(sys.executable).parts[-2:])
PYTHON.parents[1].symlink_to(Path(sys.executable).parents[1])
TICKETING = f"{PYTHON} -m ticketing._cli"

CTRL_C, CTRL_Z = "\x03", "\x1a"

# Restore the default signal handlers. These signals are ignored if the tests were started in the
# background or under `nohup`, and `ticketing run` would inherit that setting.
for _number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT):
    if signal.getsignal(_number) is signal.SIG_IGN:
        signal.signal(_number, signal.SIG_DFL)


def environment(url: str, **more: str) -> dict[str, str]:
    """Return a clean environment that points `ticketing` at the given server URL."""
    return {**clean_environment(), "TICKETING_URL": url, **more}


def finish(url: str, *words: str, **more: str) -> subprocess.CompletedProcess[str]:
    """Run `ticketing` with these arguments and wait for it to exit."""
    return subprocess.run(
        [*COMMAND, *words],
        env=environment(url, **more),
        capture_output=True,
        text=True,
        timeout=2 * LONG,
    )


class Run:
    """A shell script running under `ticketing run`. The script starts by printing its PID."""

    def __init__(self, url: str, options: Sequence[str], script: str, **more: str) -> None:
        self.process = subprocess.Popen(
            [*COMMAND, "run", *options, "--", "sh", "-c", f"echo $$; {script}"],
            env=environment(url, **more),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,  # Pausing it must not pause the tests, too.
        )
        self.command = 0

    def wait_started(self) -> None:
        """Wait until the command has started."""
        self.command = int(self.read_line())

    def read_line(self, pipe: IO[str] | None = None) -> str:
        """Return the next line of standard output or of `pipe`, or "" at its end."""
        pipe = pipe or self.process.stdout
        assert pipe is not None
        line = b""
        # Read byte by byte, because `select` doesn't see what a buffer has read ahead.
        while True:
            assert select.select([pipe], [], [], 2 * LONG)[0], f"stuck at {line!r}"
            if (byte := os.read(pipe.fileno(), 1)) in (b"", b"\n"):
                return line.decode()
            line += byte

    @property
    def keeper(self) -> int:
        """The PID of the process that holds the ticket."""
        (found,) = (
            pid
            for pid, parent, _ in processes()
            if parent == self.process.pid != pid and pid != self.command
        )
        return found

    def end(self) -> tuple[int, str]:
        """Wait for the process to exit, and return its exit code and standard error."""
        _, errors = self.process.communicate(timeout=2 * LONG)
        return self.process.returncode, errors


@contextmanager
def running(url: str, *options: str, script: str, **more: str) -> Iterator[Run]:
    """Run a script under `ticketing run` and wait until it has started.

    Any remaining processes are killed at the end of the block.
    """
    run = Run(url, options, script, **more)
    try:
        run.wait_started()
        yield run
    finally:
        run.process.kill()
        run.process.communicate(timeout=LONG)
        if run.command:
            with suppress(ProcessLookupError):
                os.killpg(run.command, 9)


class Screen:
    """A program running in its own pseudo-terminal."""

    def __init__(self, words: Sequence[str], variables: dict[str, str]) -> None:
        self._program, self._terminal = pty.fork()
        if self._program == 0:
            for number in IGNORED_BY_PYTHON:
                signal.signal(number, signal.SIG_DFL)
            os.execvpe(words[0], words, variables)
        self._unread = ""

    @property
    def foreground(self) -> int:
        """The process group that has the terminal."""
        return os.tcgetpgrp(self._terminal)

    def type(self, text: str) -> None:
        """Type the given text into the terminal."""
        os.write(self._terminal, text.encode())

    def expect(self, pattern: str) -> str:
        """Wait for the pattern and return the matching text, discarding earlier output."""
        give_up = time.monotonic() + LONG
        while (found := re.search(pattern, self._unread)) is None:
            left = give_up - time.monotonic()
            ready, _, _ = select.select([self._terminal], [], [], max(0, left))
            assert ready, f"{pattern!r} is not in {self._unread!r}"
            self._unread += os.read(self._terminal, 4_096).decode()
        self._unread = self._unread[found.end() :]
        return found[0]

    def wait_until_idle(self) -> None:
        """On Linux, wait until all of the terminal's processes have handled their signals."""
        words = ["ps", "-o", "state=", "-s", str(self._program)]
        eventually(lambda: set(subprocess.check_output(words).split()) == {b"S"})

    def close(self) -> None:
        """Hang up, as if the terminal window had been closed."""
        os.close(self._terminal)
        eventually(lambda: os.waitpid(self._program, os.WNOHANG)[0], "the terminal's program ends")


def open_bash(url: str) -> Screen:
    """Start an interactive shell in which `ticketing` uses the given server URL."""
    settings = environment(url, PS1="prompt> ", PS2="", TERM="dumb")
    screen = Screen(["bash", "--norc", "--noprofile", "-i"], settings)
    screen.expect("prompt> ")
    return screen


def started(screen: Screen) -> int:
    """Wait for a line such as `up 123`, and return its number."""
    return int(screen.expect(r"up \d+\r")[3:])


def is_stopped(pid: int) -> bool:
    """Return whether a process is suspended."""
    return b"T" in subprocess.check_output(["ps", "-o", "stat=", "-p", str(pid)])


def processes() -> list[tuple[int, int, int]]:
    """Return the process id, parent id and group id of every process except zombies."""
    table = subprocess.run(
        ["ps", "-A", "-o", "pid=,ppid=,pgid=,stat="], capture_output=True, text=True, check=True
    ).stdout
    rows = re.findall(r"^\s*(\d+)\s+(\d+)\s+(\d+)\s+([^Z\s]\S*)$", table, re.MULTILINE)
    return [(int(pid), int(parent), int(group)) for pid, parent, group, _ in rows]


def parent_of(pid: int) -> int:
    """Return the process id of a process's parent."""
    return next(parent for found, parent, _ in processes() if found == pid)


def is_alive(pid: int) -> bool:
    """Return whether a process exists and is not a zombie."""
    return any(found == pid for found, _, _ in processes())


def is_group_alive(group: int) -> bool:
    """Return whether any process in the given process group is still running."""
    return any(found == group for _, _, found in processes())


def take(url: str, key: str) -> None:
    """Acquire and release a key that is expected to become free soon."""
    with ticketing.sync.connect(url) as client, client.acquire(key, wait_timeout=LONG):
        pass
