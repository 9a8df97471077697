"""A minimal blocking client that sends and reads raw frames, to test the server's I/O."""

import ssl
import struct
from collections.abc import Iterable, Iterator
from itertools import islice

from ticketing_conformance.frame_socket import FrameSocket, frame, hello_body
from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_gen as c

BATCH = 5000
SIGN_OF_LIFE = (c.REPLY_DROPPED, bytes(8) + bytes([c.DROP_LEASE_OVER]))
"""What a server sends while a reply is delayed, for example by the replay of a long log."""
_LAST_ID = b"\xff" * 8


class PlainClient(FrameSocket):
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
        version: int = c.PROTOCOL_VERSION,
    ) -> None:
        super().__init__(where, WAIT_S, tls, tls_name="localhost")
        self._version = version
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
        body = hello_body(
            self.greeting,
            secret=secret.encode(),
            version=self._version,
            client_id=client_id,
            connection=number,
            label=label.encode(),
        )
        self.send(c.OP_HELLO, body)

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
        self.socket.sendall(frame(op, body))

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
        while True:
            if (reply := self.expect_frame()) != SIGN_OF_LIFE:
                yield reply
