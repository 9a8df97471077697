"""Chooses ports for the servers that tests start."""

import errno
import os
import random
import socket
import sys
from collections import deque
from contextlib import suppress
from pathlib import Path

_EPHEMERAL = Path("/proc/sys/net/ipv4/ip_local_port_range")
_PORT_MIN, _PORT_MAX = 10_000, 32_768
_CLAIMS_MAX = 128
_claims: deque[int] = deque()


def free_ports(count: int) -> list[int]:
    """Return `count` distinct free ports.

    The ephemeral port range is avoided, because an outgoing connection could otherwise take a
    node's port while the node is stopped. On Linux, tests that run in parallel get different
    ports: the last 128 that a process was given are not given out again while it runs.
    """
    high = _PORT_MAX
    with suppress(OSError):
        high = min(high, int(_EPHEMERAL.read_text().split()[0]))
    ports = range(_PORT_MIN, high)
    found: list[int] = []
    for port in random.sample(ports, k=len(ports)):
        if _claim(port):
            with socket.socket() as sock, suppress(OSError):
                sock.bind(("127.0.0.1", port))
                found.append(port)
        if len(found) == count:
            return found
    raise RuntimeError(f"fewer than {count} ports between {_PORT_MIN} and {high} are free")


def _claim(port: int) -> bool:
    """Mark a port as given out, or return False if it is marked already.

    The mark is an abstract Unix socket. It leaves the port itself free, and ends with the process.
    """
    if sys.platform == "linux":
        try:
            with socket.socket(socket.AF_UNIX) as mark:
                mark.bind(f"\0ticketing-test-port-{port}")
                _claims.append(mark.detach())
        except OSError as error:
            return error.errno != errno.EADDRINUSE  # A sandbox may forbid the mark.
        if len(_claims) > _CLAIMS_MAX:
            os.close(_claims.popleft())
    return True
