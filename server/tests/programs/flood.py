"""A client that sends requests in bulk, to fill a server."""

from __future__ import annotations

import hmac
import itertools
import os
import socket
import ssl
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerProcess

WAIT_S = 60 * float(os.environ.get("TEST_TIME_SCALE", "1"))
HOUR_MS = 3_600_000
BATCH = 5000
LAST_ID = 2**64 - 1
SIGN_OF_LIFE = (c.REPLY_DROPPED, bytes(8) + bytes([c.DROP_LEASE_OVER]))
"""What a server sends while a reply is delayed, for example by the replay of a long log."""


def frame(op: int, request_id: int, body: bytes) -> bytes:
    return struct.pack("!BHQ", op, 8 + len(body), request_id) + body


def acquire(request_id: int, *keys: bytes, wait_ms: int = HOUR_MS) -> bytes:
    times = struct.pack("!II", wait_ms, HOUR_MS)
    if len(keys) == 1:
        return frame(c.OP_ACQUIRE, request_id, times + keys[0])
    listed = b"".join(bytes([len(key)]) + key for key in sorted(keys))
    return frame(c.OP_ACQUIRE_SET, request_id, times + bytes([len(keys)]) + listed)


def share(request_id: int, key: bytes, limit: int = c.HOLDER_LIMIT_SHARED) -> bytes:
    return frame(c.OP_ACQUIRE_LIMITED, request_id, struct.pack("!IIH", 0, HOUR_MS, limit) + key)


def cancel(acquire_id: int, key: bytes) -> bytes:
    """Return the request that ends a waiter or a ticket."""
    return frame(c.OP_CANCEL, 0, struct.pack("!Q", acquire_id) + key)


def release(request_id: int, token: int, key: bytes) -> bytes:
    return frame(c.OP_RELEASE, request_id, token.to_bytes(8) + key)


def long_keys(number: int, count: int) -> list[bytes]:
    return [b"%064d%064d" % (number, place) for place in range(count)]


def memory_bytes(server: ServerProcess, field: str = "VmRSS") -> int:
    status = Path(f"/proc/{server.pid}/status").read_text()
    return 1024 * int(status.partition(f"{field}:")[2].split()[0])


class Flooder:
    """A connection to a server that has no secret."""

    _ids = itertools.count(1_000_000)
    """Above the ids that tests give to their other clients."""

    def __init__(self, server: ServerProcess, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection(server.address, WAIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self._input = self.socket.makefile("rb")
        greeting, label = self._input.read(c.GREETING_BYTES), b"x" * c.LABEL_BYTES_MAX
        head = struct.pack("!BQI16x", c.PROTOCOL_VERSION, next(self._ids), 1)
        mac = hmac.digest(b"", c.MAC_CONTEXT_CLIENT + greeting + head + label, "sha256")
        hello = head + mac + label
        self.socket.sendall(struct.pack("!BH", c.OP_HELLO, len(hello)) + hello)
        assert next(self._replies())[0] == c.REPLY_WELCOME

    def _replies(self) -> Iterator[tuple[int, bytes]]:
        while True:
            op, length = struct.unpack("!BH", self._read(3))
            if (reply := (op, self._read(length))) != SIGN_OF_LIFE:
                yield reply

    def _read(self, count: int) -> bytes:
        data = self._input.read(count)
        if len(data) < count:
            raise ConnectionError("the server has closed the connection")
        return data

    def send(self, requests: Iterable[bytes]) -> bytes:
        """Send requests, wait until the server has executed them, and return the replies' ops."""
        ops, requests = bytearray(), iter(requests)
        while batch := list(itertools.islice(requests, BATCH)):
            self.socket.sendall(b"".join(batch) + frame(c.OP_INSPECT, LAST_ID, b"-"))
            for op, body in self._replies():
                if op == c.REPLY_HOLDERS and body.startswith(LAST_ID.to_bytes(8)):
                    break
                ops.append(op)
        return bytes(ops)

    def ask(self, requests: list[bytes]) -> Iterator[tuple[int, bytes]]:
        """Send requests that never wait, and yield each reply's op and body as it arrives."""
        self.socket.sendall(b"".join(requests))
        return itertools.islice(self._replies(), len(requests))

    def close(self) -> None:
        self._input.close()
        self.socket.close()
