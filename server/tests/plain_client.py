"""A minimal blocking client that sends and reads raw frames, to test the server's I/O."""

from __future__ import annotations

import hashlib
import hmac
import socket
import ssl
import struct
from types import TracebackType
from typing import Self

from ticketing_server.protocol import constants_gen as c

from tests.patience import WAIT_S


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
        if isinstance(where, str):
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.settimeout(WAIT_S)
            self.socket.connect(where)
        else:
            self.socket = socket.create_connection(where, WAIT_S)
            if tls is not None:
                self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.greeting = self.read(c.GREETING_BYTES)
        self._next_id = 1
        self.welcome = b""
        if hello:
            op, self.welcome = self.say_hello(secret, label, client_id)
            assert op == c.REPLY_WELCOME, (chr(op), self.welcome)

    def say_hello(
        self, secret: str, label: str, client_id: int, number: int = 1
    ) -> tuple[int, bytes]:
        """Send a hello frame and return the server's first reply."""
        head = struct.pack("!BQI16s", self._version, client_id, number, bytes(16))
        covered = head + label.encode()
        message = c.MAC_CONTEXT_CLIENT + self.greeting + covered
        mac = hmac.new(secret.encode(), message, hashlib.sha256).digest()
        self.send(c.OP_HELLO, head + mac + label.encode())
        return self.read_frame()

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
        data = b""
        while len(data) < count and (more := self.socket.recv(count - len(data))):
            data += more
        return data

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
