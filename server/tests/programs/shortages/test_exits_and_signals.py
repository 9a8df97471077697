"""Tests that both servers exit when they must, and don't when they are only asked to reload."""

import os
import signal
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually

from tests.plain_client import PlainClient
from tests.programs.durable_servers import durable
from tests.programs.marks import only_ticketingd
from tests.programs.refusals import injected
from tests.programs.servers import Server

pytestmark = pytest.mark.slow


@contextmanager
def with_unread_log(command: list[str], folder: Path, **settings: str) -> Iterator[Server]:
    """Yield a server that isn't started yet, and whose standard error is a full pipe."""
    pipe = folder / "log"
    os.mkfifo(pipe)
    with open(os.open(pipe, os.O_RDWR | os.O_NONBLOCK), "wb", buffering=0) as end:
        while end.write(bytes(4096)):
            pass
        redirected = ["sh", "-c", 'exec "$@" 2>"$0"', str(pipe), *command]
        with closing(durable(redirected, folder / "data", **settings)) as server:
            yield server


@only_ticketingd("Only Rust panics.")
def test_a_panic_ends_ticketingd_although_nobody_reads_its_log(
    program: list[str], tmp_path: Path
) -> None:
    with with_unread_log(program, tmp_path) as server:
        server.start()
        # Each greeting needs random numbers.
        with (
            injected(server.pid, "getrandom", "error=EIO"),
            socket.create_connection(server.address),
        ):
            assert server.wait() == 1


@only_ticketingd("Only Rust panics.")
def test_a_panic_is_reported(program: list[str], tmp_path: Path) -> None:
    with durable(program, tmp_path) as server:
        with (
            injected(server.pid, "getrandom", "error=EIO"),
            socket.create_connection(server.address),
        ):
            assert server.wait() == 1
        assert "this is a bug, please report it" in server.log
        assert "the system has no random numbers" in server.log


def test_a_failed_sync_ends_a_server_although_nobody_reads_its_log(
    program: list[str], tmp_path: Path
) -> None:
    with with_unread_log(program, tmp_path) as server:
        server.start()
        with PlainClient(server.address) as client:
            client.hold(b"key")
            with injected(server.pid, "fsync,fdatasync", "error=EIO"):
                client.acquire(b"other")
                assert server.wait() == 5


def test_a_failed_start_ends_although_nobody_reads_the_log(
    program: list[str], tmp_path: Path
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        listen = f"127.0.0.1:{taken.getsockname()[1]}"
        with with_unread_log(program, tmp_path, listen=listen) as server:
            server.begin()
            assert server.wait() == 3


def test_sighup_during_the_start_is_harmless(program: list[str], tmp_path: Path) -> None:
    pipe, ends = tmp_path / "secrets", []
    os.mkfifo(pipe)

    def is_being_read() -> bool:
        with suppress(OSError):
            ends.append(os.open(pipe, os.O_WRONLY | os.O_NONBLOCK))
        return bool(ends)

    with closing(durable(program, tmp_path / "data", secret_file=str(pipe))) as server:
        server.begin()
        eventually(is_being_read, "the server reads its secrets")
        server.send_signal(signal.SIGHUP)
        with suppress(BrokenPipeError), open(ends[0], "w") as end:
            end.write("a" * 32)
        server.wait_ready()
        assert server.terminate() == 0
