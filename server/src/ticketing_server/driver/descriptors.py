"""Keeps file descriptors free for the log and for peers, however many clients connect.

The system always assigns the lowest free descriptor. A listener therefore doesn't have to count
open files. A client whose descriptor is too close to the limit is refused. If a connection to
another port gets such a descriptor, that port closes its idle connections until only a few are
left.
"""

import errno
import os
import sys
from threading import Lock

# The commands must load on Windows, to say that they don't run there.
if sys.platform != "win32":
    import resource

KEPT_FROM_CLIENTS = 40
"""The number of descriptors that clients can't use. They are for HTTP, peers and snapshots."""
KEPT_FOR_HTTP = 6
KEPT_FOR_HANDSHAKES = 8
_SPARES = 6


def ceiling(kept: int) -> float:
    """Return the lowest descriptor that a connection must leave free, to keep `kept` of them."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit == resource.RLIM_INFINITY:
        return float("inf")
    return limit - min(kept, limit * kept // (2 * KEPT_FROM_CLIENTS))


def most_connections(fd: int, usually: int, kept: int) -> int:
    """Return how many connections a port may have, including a new one with descriptor `fd`.

    `kept` is the port's part of the descriptors that clients can't use.
    """
    if fd < ceiling(KEPT_FROM_CLIENTS):
        return usually
    return max(2, int(ceiling(0) - ceiling(kept)))


def is_out_of_descriptors(error: OSError) -> bool:
    """Return whether an error means that the process or the system has too many open files."""
    return error.errno in (errno.EMFILE, errno.ENFILE)


def explain(error: OSError) -> str:
    """Return the system's text for an error, with advice if the file limit is the cause."""
    text = error.strerror or str(error) or type(error).__name__
    return f"{text}; raise LimitNOFILE (ulimit -n)" if error.errno == errno.EMFILE else text


class Reserve:
    """Spare descriptors, which are given up one by one if a file can't be opened otherwise.

    They protect the log from connections that no ceiling applies to, such as those of gRPC. All
    methods are thread-safe.
    """

    def __init__(self) -> None:
        """Start without spares. `fill` adds them."""
        self._spares: list[int] = []
        self._lock = Lock()

    def fill(self) -> None:
        """Take as many of the missing spares as the limit allows."""
        with self._lock:
            self._fill()

    def open(self, name: str, flags: int, folder: int) -> int:
        """Open a file in the directory whose descriptor is `folder`."""
        while True:
            try:
                return os.open(name, flags, 0o600, dir_fd=folder)
            except OSError as error:
                with self._lock:
                    if not is_out_of_descriptors(error) or not self._spares:
                        raise
                    os.close(self._spares.pop())

    def close(self, fd: int) -> None:
        """Close a file, and take its descriptor back if a spare is missing."""
        with self._lock:
            os.close(fd)
            self._fill()

    def release(self) -> None:
        """Close the spares."""
        with self._lock:
            while self._spares:
                os.close(self._spares.pop())

    def _fill(self) -> None:
        while len(self._spares) < _SPARES:
            try:
                self._spares.append(os.open(os.devnull, os.O_RDONLY))
            except OSError:
                return
