"""A blocking connection that leaves frames undecoded, for the server's tests and the soak tests.

It is fast enough to flood a server, and takes its constants from the reference server. To check a
server against the spec, use `server_suite.raw`, which shares no code with any server.
"""

import hmac
import socket
import ssl
from struct import pack
from typing import Self

from ticketing_server.protocol.constants_gen import MAC_CONTEXT_CLIENT

_HEADER_BYTES = 3
_RECEIVE_BYTES = 1 << 16


def frame(op: int, body: bytes) -> bytes:
    """Encode a frame."""
    return pack(">BH", op, len(body)) + body


def hello_body(
    greeting: bytes, *, secret: bytes, version: int, client_id: int, connection: int, label: bytes
) -> bytes:
    """Return the body of the hello that answers a greeting of version 4 or later."""
    head = pack(">BQI16s", version, client_id, connection, bytes(16))
    mac = hmac.digest(secret, MAC_CONTEXT_CLIENT + greeting + head + label, "sha256")
    return head + mac + label


class FrameSocket:
    """Reads the frames of any protocol version from a TCP address or a Unix socket's path."""

    def __init__(
        self,
        where: tuple[str, int] | str,
        timeout_s: float,
        tls: ssl.SSLContext | None,
        tls_name: str,
    ) -> None:
        """Connect to the server. With `tls`, its certificate must be for `tls_name`."""
        self._input = bytearray()
        if isinstance(where, str):
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.settimeout(timeout_s)
            self.socket.connect(where)
        else:
            self.socket = socket.create_connection(where, timeout_s)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls is not None:
                self.socket = tls.wrap_socket(self.socket, server_hostname=tls_name)

    def read(self, count: int) -> bytes:
        """Read `count` bytes, or fewer if the stream ends first."""
        while len(self._input) < count and (more := self.socket.recv(_RECEIVE_BYTES)):
            self._input += more
        data = bytes(self._input[:count])
        del self._input[:count]
        return data

    def read_exactly(self, count: int) -> bytes:
        """Read `count` bytes. Raise `ConnectionError` if the stream ends first."""
        data = self.read(count)
        if len(data) < count:
            raise ConnectionError("the server has closed the connection")
        return data

    def read_some(self, count: int) -> bytes:
        """Wait for one byte, and read up to `count`. Raise `ConnectionError` at the end."""
        first = self.read_exactly(1)
        return first + self.read(min(count - 1, len(self._input)))

    def expect_frame(self) -> tuple[int, bytes]:
        """Return the next frame's op and body. Raise `ConnectionError` if the stream ends first."""
        head = self.read_exactly(_HEADER_BYTES)
        return head[0], self.read_exactly(int.from_bytes(head[1:]))

    def read_frame(self) -> tuple[int, bytes]:
        """Return the next frame's op and body, or (0, b"") at the end of the stream."""
        head = self.read(_HEADER_BYTES)
        if not head:
            return 0, b""
        return head[0], self.read(int.from_bytes(head[1:]))

    def close(self) -> None:
        """Close the socket."""
        self.socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
