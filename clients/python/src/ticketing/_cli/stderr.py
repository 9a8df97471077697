"""Writes to stderr without ever blocking the caller."""

import io
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from queue import SimpleQueue
from threading import Thread
from typing import Any

_FINISH_S = 1.0
"""How many seconds to wait at exit for pending messages to be written."""


class _Queue(io.RawIOBase):
    """A file-like object that writes to a file descriptor from a background thread."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._waiting: SimpleQueue[bytes] = SimpleQueue()
        self._thread = Thread(target=self._write_all, daemon=True)
        self._thread.start()

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        if data:  # Empty data would end the thread.
            self._waiting.put(bytes(data))
        return len(data)

    def finish(self) -> None:
        """Wait briefly for the thread to flush pending output."""
        self._waiting.put(b"")
        self._thread.join(_FINISH_S)

    def _write_all(self) -> None:
        while data := self._waiting.get():
            with suppress(OSError):  # Nobody may be reading.
                while data:
                    data = data[os.write(self._fd, data) :]


def let_go_of_stderr() -> None:
    """Write what is pending and discard all later messages, so that a reader sees the end."""
    if isinstance(queue := getattr(sys.stderr, "buffer", None), _Queue):
        queue.finish()
        with open(os.devnull, "wb") as nothing:
            os.dup2(nothing.fileno(), 2)


@contextmanager
def stderr_in_background() -> Iterator[None]:
    """Route this process's stderr through a background thread.

    A direct write would block if stderr were a full pipe or a terminal paused with Ctrl-S. The
    process must exit with `os._exit`, because the background thread may still be blocked at that
    point.
    """
    if sys.stderr is None:  # The caller has closed it.
        yield
        return
    queue = _Queue(sys.stderr.fileno())
    sys.stderr = io.TextIOWrapper(
        queue, sys.stderr.encoding, errors="backslashreplace", write_through=True
    )
    try:
        yield
    finally:
        queue.finish()
