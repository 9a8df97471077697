"""Starts and stops standalone benchmark servers, all pinned to the same CPU core."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess, free_ports

START_SECONDS = 30.0
STOP_SECONDS = 15.0
SERVER_CPU = 0
GENERATOR_CPU = 1
REDIS_MISSING = (
    "REDIS IS MISSING: nothing is compared with it, and no gate is decided.\n"
    "Install it and run again:  apt-get install redis-server"
)
ENGINE_MISSING = (
    "THE COMPILED LOCK TABLE IS MISSING: the two lock tables are not compared.\n"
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


def engine_version() -> str:
    """Return the version of the compiled lock table, or "" if it isn't installed."""
    try:
        return version("ticketing-engine")
    except PackageNotFoundError:
        return ""


def redis_version() -> str:
    """Return the Redis version, or "" if Redis isn't installed."""
    program = shutil.which("redis-server")
    if program is None:
        return ""
    done = subprocess.run(
        [program, "--version"], capture_output=True, text=True, timeout=30, check=True
    )
    words = dict(word.split("=", 1) for word in done.stdout.split() if "=" in word)
    return words.get("v", done.stdout.strip())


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


def configure(server: ServerProcess, python: str, options: Sequence[str]) -> None:
    """Configure a server to use uvloop and the given Python interpreter and options."""
    server.program[0] = python
    server.arguments = ["--loop", "uvloop", *options]


@contextmanager
def redis() -> Iterator[Running]:
    """Start Redis with persistence disabled, to match the in-memory Ticketing server."""
    [port] = free_ports(1)
    program = shutil.which("redis-server")
    if program is None:
        raise BenchError(REDIS_MISSING)
    with tempfile.TemporaryDirectory() as folder:
        command = [program, "--port", str(port), "--bind", "127.0.0.1", "--dir", folder]
        command += ["--save", "", "--appendonly", "no"]
        log = Path(folder) / "log"
        with process(command, log, clean_environment(), cpus={SERVER_CPU}) as server:
            _wait_for_port(server, log, port)
            yield Running("redis", port, server.pid)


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


def _wait_for_port(started: subprocess.Popen[bytes], log: Path, port: int) -> None:
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline and started.poll() is None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=1.0):
            return
        time.sleep(0.02)
    raise BenchError(f"the server did not start within {START_SECONDS:.0f} s:\n{said(log)}")
