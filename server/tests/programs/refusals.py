"""Makes a server's system calls fail, with strace."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually

from tests.programs.servers import Server

THREADS = "clone,clone3,?fork,?vfork"
OPENS = "openat,?open"


def strace(calls: str, fault: str, *more: str) -> list[str]:
    """Return the start of a command that injects a fault, in the words of strace."""
    if shutil.which("strace") is None:
        pytest.skip("no strace in PATH")
    return ["strace", "-fqq", "-o/dev/null", f"--trace={calls}", f"--inject={calls}:{fault}", *more]


@contextmanager
def injected(pid: int, calls: str, fault: str, *more: str) -> Iterator[None]:
    """Inject a fault into the calls of a running process."""
    with subprocess.Popen(strace(calls, fault, *more, f"-p{pid}")) as tracer:

        def is_attached() -> bool:
            if tracer.poll() is not None:
                pytest.skip("strace may not attach to a process")
            try:
                threads = Path(f"/proc/{pid}/task").glob("*/status")
                return all(f"TracerPid:\t{tracer.pid}\n" in it.read_text() for it in threads)
            except FileNotFoundError, ProcessLookupError:  # A thread has just ended.
                return False

        try:
            eventually(is_attached, "strace is attached")
            yield
        finally:
            tracer.kill()


def logs(server: Server, text: str) -> None:
    """Wait for a text in the log of a server that must keep running."""
    eventually(lambda: text in server.log or not server.alive, f"the server logs {text!r}")
    assert server.alive, server.log
