"""Starts and stops standalone benchmark servers, all pinned to the same CPU core."""

import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from ticketing_server import __version__
from ticketing_server.testing import ServerProcess

from measure import release_build

START_SECONDS = 30.0
STOP_SECONDS = 15.0
SERVER_CPU = 0
GENERATOR_CPU = 1
COMPILED_TABLE_MISSING = (
    "THE COMPILED LOCK TABLE IS MISSING: the rows that use it are left out.\n"
    "Install it and run again:  pip install ./server/engine"
)


class BenchError(Exception):
    """Raised when a benchmark can't continue."""


@dataclass(frozen=True, slots=True)
class Running:
    """A running server that accepts connections on loopback."""

    protocol: str
    port: int
    pid: int
    unlock: str = ""
    """The compare-and-delete command, if the protocol is Redis's."""


def compiled_table_version() -> str:
    """Return the version of this clone's compiled table, or "" if it isn't built."""
    return __version__ if find_spec("ticketing_engine") else ""


@contextmanager
def ticketing(
    python: str, *options: str, variables: Mapping[str, str] | None = None
) -> Iterator[Running]:
    """Start a Ticketing server, using the given Python interpreter."""
    with closing(ServerProcess(env=variables)) as server:
        configure(server, python, options)
        server.begin()
        os.sched_setaffinity(server.pid, {SERVER_CPU})
        server.wait_ready()
        yield Running("ticketing", server.address[1], server.pid)


@contextmanager
def ticketingd(program: str = "") -> Iterator[Running]:
    """Start ticketingd in memory mode. `program` is the path of another build."""
    with closing(ServerProcess()) as server:
        server.program = [program or release_build.program()]
        server.start()
        os.sched_setaffinity(server.pid, {SERVER_CPU})
        yield Running("ticketing", server.address[1], server.pid)


def peak_mb(pid: int) -> float:
    """Return the most resident memory that a process has had."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


def configure(server: ServerProcess, python: str, options: Sequence[str]) -> None:
    """Configure a server to use uvloop and the given Python interpreter and options."""
    server.program[0] = python
    server.arguments = ["--loop", "uvloop", *options]


@contextmanager
def folder_on(disk: Path) -> Iterator[Path]:
    """Create a temporary folder under `disk` for server data."""
    with tempfile.TemporaryDirectory(prefix="ticketing-bench-", dir=disk) as name:
        yield Path(name)


@contextmanager
def process(
    command: list[str],
    log: Path,
    environment: dict[str, str],
    cpus: set[int] | None,
    ended_by: signal.Signals = signal.SIGTERM,
    user: str | None = None,
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a process for the duration of a `with` block.

    When the block exits, the process is stopped with the signal `ended_by`. `cpus` lists the CPUs
    that the process may run on, or is None to allow all of them.
    """
    with log.open("wb") as output:
        started = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=environment,
            user=user,
        )
    if cpus is not None:
        os.sched_setaffinity(started.pid, cpus)
    try:
        yield started
    finally:
        started.send_signal(ended_by)
        try:
            started.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            started.kill()
            started.wait()


def said(log: Path) -> str:
    """Return the tail of a process's log."""
    return log.read_text(encoding="utf-8", errors="replace").strip()[-2000:]


def wait_for_port(started: subprocess.Popen[bytes], log: Path, port: int) -> None:
    """Wait until the process accepts connections, or raise BenchError with its log."""

    def is_open() -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1.0):
            return True
        return False

    wait_until(started, log, is_open)


def wait_until(started: subprocess.Popen[bytes], log: Path, is_ready: Callable[[], bool]) -> None:
    """Wait until the process is ready, or raise BenchError with its log."""
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline and started.poll() is None:
        if is_ready():
            return
        time.sleep(0.02)
    raise BenchError(f"the server did not start within {START_SECONDS:.0f} s:\n{said(log)}")
