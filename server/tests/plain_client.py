"""A minimal blocking client that sends and reads raw frames, to test the server's I/O."""

from __future__ import annotations

import hashlib
import hmac
import socket
import ssl
import struct
from collections.abc import Iterable, Iterator
from itertools import islice
from types import TracebackType
from typing import Self

from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_gen as c

BATCH = 5000
SIGN_OF_LIFE = (c.REPLY_DROPPED, bytes(8) + bytes([c.DROP_LEASE_OVER]))
"""What a server sends while a reply is delayed, for example by the replay of a long log."""
_LAST_ID = b"\xff" * 8


class PlainClient:
    """A connection that uses protocol version 4 or 5. Sends a hello unless `hello` is False."""

    def __init__(
        self,
        where: tuple[str, int] | str,
        secret: str = "",
        *,
        tls: ssl.SSLContext | None = None,
        label: str = "test;python/0",
        client_id: int = 1,
        hello: bool = True,
        version: int = c.PROTOCOL_VERSION_MIN,
    ) -> None:
        self._version = version
        self._input = bytearray()
        if isinstance(where, str):
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.settimeout(WAIT_S)
            self.socket.connect(where)
        else:
            self.socket = socket.create_connection(where, WAIT_S)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls is not None:
                self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.greeting = self.read(c.GREETING_BYTES)
        self._next_id = 1
        self.welcome = b""
        if hello:
            self.send_hello(secret, label, client_id)
            op, self.welcome = next(self._replies())
            assert op == c.REPLY_WELCOME, (chr(op), self.welcome)

    def say_hello(
        self, secret: str, label: str, client_id: int, number: int = 1
    ) -> tuple[int, bytes]:
        """Send a hello frame and return the server's first reply."""
        self.send_hello(secret, label, client_id, number)
        return self.read_frame()

    def send_hello(self, secret: str, label: str, client_id: int, number: int = 1) -> None:
        head = struct.pack("!BQI16s", self._version, client_id, number, bytes(16))
        covered = head + label.encode()
        message = c.MAC_CONTEXT_CLIENT + self.greeting + covered
        mac = hmac.new(secret.encode(), message, hashlib.sha256).digest()
        self.send(c.OP_HELLO, head + mac + label.encode())

    def acquire(self, key: bytes, wait_ms: int = 0, lease_ms: int = 60_000) -> int:
        """Send an acquire request and return its id."""
        number = self._next_id
        self._next_id += 1
        self.send(c.OP_ACQUIRE, struct.pack("!QII", number, wait_ms, lease_ms) + key)
        return number

    def hold(self, key: bytes, lease_ms: int = 60_000) -> int:
        """Acquire a free key and return the token."""
        self.acquire(key, lease_ms=lease_ms)
        op, body = self.read_frame()
        assert op == c.REPLY_GRANTED, (chr(op), body)
        return int.from_bytes(body[8:16], "big")

    def ping(self) -> None:
        """Send a ping and read the reply."""
        self.send(c.OP_PING, bytes(8))
        assert self.read_frame() == (c.REPLY_PING, bytes(8))

    def send(self, op: int, body: bytes) -> None:
        """Send a frame."""
        self.socket.sendall(struct.pack("!BH", op, len(body)) + body)

    def read_frame(self) -> tuple[int, bytes]:
        """Return the op and body of the next frame, or (0, b"") at the end of the stream."""
        head = self.read(3)
        if not head:
            return 0, b""
        return head[0], self.read(int.from_bytes(head[1:], "big"))

    def read(self, count: int) -> bytes:
        """Read `count` bytes, or fewer if the stream ends first."""
        while len(self._input) < count and (more := self.socket.recv(1 << 16)):
            self._input += more
        data = bytes(self._input[:count])
        del self._input[:count]
        return data

    def execute(self, requests: Iterable[bytes]) -> bytes:
        """Send requests, wait until the server has executed them, and return the replies' ops."""
        ops, requests = bytearray(), iter(requests)
        last = struct.pack("!BH8sc", c.OP_INSPECT, 9, _LAST_ID, b"-")
        while batch := list(islice(requests, BATCH)):
            self.socket.sendall(b"".join(batch) + last)
            for op, body in self._replies():
                if op == c.REPLY_HOLDERS and body.startswith(_LAST_ID):
                    break
                ops.append(op)
        return bytes(ops)

    def ask(self, requests: list[bytes]) -> Iterator[tuple[int, bytes]]:
        """Send requests that never wait, and yield each reply's op and body as it arrives."""
        self.socket.sendall(b"".join(requests))
        return islice(self._replies(), len(requests))

    def _replies(self) -> Iterator[tuple[int, bytes]]:
        while len(head := self.read(3)) == 3:
            if len(body := self.read(length := int.from_bytes(head[1:]))) < length:
                break
            if (head[0], body) != SIGN_OF_LIFE:
                yield head[0], body
        raise ConnectionError("the server has closed the connection")

    def close(self) -> None:
        """Close the socket."""
        self.socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
