"""A raw client that lets tests send arbitrary bytes, valid or not.

The client uses a blocking socket and gives the test every frame that the server sends. It encodes
and decodes frames with `ticketing_spec.codec`, so it doesn't depend on the code under test.
"""

import secrets
import socket
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

import pytest
from ticketing_spec.codec import (
    Holder,
    Malformed,
    client_nonce,
    decode,
    decode_holders,
    encode,
    mac,
    proof,
)

from ticketing_conformance.streams import spec_of, the_spec
from ticketing_conformance.time_scale import TIME_SCALE

SPEC = the_spec()

GREETING_BYTES = 26
HEADER_BYTES = 3
WAIT_FOREVER = 0xFFFFFFFF
NEVER_A_TOKEN = 0xFFFFFFFFFFFFFFFF
"""A token that is never issued, so a release request that uses it has no effect."""

RECEIVE_S = 30.0 * TIME_SCALE
"""How long to wait for an expected frame. The limit is high enough for a busy machine."""
LABEL = b"suite;raw/1"
VERDICTS = (AssertionError, ConnectionResetError, BrokenPipeError, Malformed, pytest.fail.Exception)


class Frame(NamedTuple):
    """A frame received from the server. Frame and field names follow the spec."""

    name: str
    fields: dict[str, Any]


class Inspection(NamedTuple):
    """The reply to an inspect request."""

    holders: int
    waiters: int
    paused_ms: int
    oldest: list[Holder]


@dataclass(frozen=True)
class Target:
    """The address of a server: `host` and `port`, or the `path` of a Unix socket."""

    host: str = ""
    port: int = 0
    path: str = ""
    tls: ssl.SSLContext | None = None

    def open(self) -> socket.socket:
        """Connect to the server, with TLS if `tls` is set, and return the socket."""
        if self.path:
            plain = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
            plain.settimeout(RECEIVE_S)
            plain.connect(self.path)
            return plain
        plain = socket.create_connection((self.host, self.port), timeout=RECEIVE_S)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.tls is None:
            return plain
        try:
            return self.tls.wrap_socket(plain, server_hostname=self.host)
        except BaseException:
            plain.close()
            raise


def is_verdict(error: BaseException) -> bool:
    """Return whether an exception indicates a server fault rather than a test problem."""
    return isinstance(error, VERDICTS)


class ConnectionEnded(AssertionError):
    """The server closed the connection while a test was waiting for a frame."""


class RawConnection:
    """A low-level connection to the server.

    It reads the server's greeting, but sends nothing unless the test tells it to.
    """

    spec = SPEC
    greeting_bytes = GREETING_BYTES

    def __init__(self, target: Target) -> None:
        self.socket = target.open()
        self._unread = bytearray()
        self._inbox: list[Frame] = []
        self.ended = False
        self.greeting = self.receive_exactly(self.greeting_bytes)

    def close(self) -> None:
        self.socket.close()

    def send_bytes(self, data: bytes) -> None:
        self.socket.sendall(data)

    def send(self, name: str, **fields: Any) -> None:
        """Encode and send the frame `name` with these fields."""
        self.send_bytes(encode(self.spec, "client", name, fields))

    def take(self, name: str | None = None, *, within_s: float = RECEIVE_S, **fields: Any) -> Frame:
        """Wait for a frame with the given name and fields, and return it.

        Other frames stay buffered for later calls. The test fails if the server closes the
        connection, or if no matching frame arrives within `within_s` seconds.
        """

        def wanted(frame: Frame) -> bool:
            return (name is None or frame.name == name) and all(
                frame.fields.get(field) == value for field, value in fields.items()
            )

        return self._take(wanted, f"{name or 'any frame'} {fields}", within_s)

    def reply(self, request_id: int, *, within_s: float = RECEIVE_S) -> Frame:
        """Wait for the reply to the given request, and return it."""
        return self.take(None, within_s=within_s, request_id=request_id)

    def expect(self, name: str, request_id: int, *, within_s: float = RECEIVE_S) -> dict[str, Any]:
        """Wait for the reply to a request, and return the reply's fields.

        The test fails unless the reply's frame type is `name`.
        """
        frame = self.reply(request_id, within_s=within_s)
        assert frame.name == name, f"request {request_id}: expected {name}, got {frame}"
        return frame.fields

    def expect_refusal(
        self, code: int, *, within_s: float = RECEIVE_S, about: str = ""
    ) -> dict[str, Any]:
        """Check that the server sends the given error code and then closes the connection.

        Return the error frame's fields.
        """
        frame = self.take("error", within_s=within_s)
        assert frame.fields["code"] == code, f"{about}: expected error code {code}, got {frame}"
        check_error_text(frame.fields["text"])
        self.expect_end(within_s=within_s)
        return frame.fields

    def expect_end(self, *, within_s: float = RECEIVE_S) -> None:
        """Wait for the server to close the connection.

        The test fails if the server sent any frames that the test hasn't consumed.
        """
        self.drain_until_end(within_s=within_s)
        assert not self._inbox, f"frames after the last one expected: {self._inbox}"

    def drain_until_end(self, *, within_s: float = RECEIVE_S) -> list[Frame]:
        """Read until the server closes the connection, and return all buffered frames.

        The frames remain available to later calls.
        """
        deadline = time.monotonic() + within_s
        while not self.ended:
            self._receive_some(deadline, "the end of the stream")
        assert not self._unread, f"the stream ended inside a frame: {bytes(self._unread).hex()}"
        return list(self._inbox)

    def drain_until_end_or_reset(self, *, within_s: float = RECEIVE_S) -> list[Frame]:
        """Like `drain_until_end`, but also accept a TCP reset.

        A reset occurs if the server closes the connection before it has read all of the client's
        data.
        """
        try:
            return self.drain_until_end(within_s=within_s)
        except ConnectionResetError, BrokenPipeError:
            self.ended = True
            return list(self._inbox)

    def unclaimed(self) -> list[Frame]:
        """Return the frames that have been received but not yet consumed by the test."""
        return list(self._inbox)

    def _take(self, wanted: Callable[[Frame], bool], what: str, within_s: float) -> Frame:
        deadline = time.monotonic() + within_s
        looked_at = 0
        while True:
            for index in range(looked_at, len(self._inbox)):
                if wanted(self._inbox[index]):
                    return self._inbox.pop(index)
            looked_at = len(self._inbox)
            if self.ended:
                raise ConnectionEnded(f"closed while waiting for {what}; unclaimed: {self._inbox}")
            self._receive_some(deadline, what)

    def _receive_some(self, deadline: float, what: str) -> None:
        left = deadline - time.monotonic()
        assert left > 0, f"timed out waiting for {what}; unclaimed: {self._inbox[:20]}"
        self.socket.settimeout(left)
        try:
            data = self.socket.recv(1 << 16)
        except TimeoutError:
            return
        except ssl.SSLEOFError:
            data = b""
        finally:
            self.socket.settimeout(RECEIVE_S)
        if not data:
            self.ended = True
            return
        self._unread += data
        self._cut_frames()

    def _cut_frames(self) -> None:
        start = 0
        unread = self._unread
        while len(unread) - start >= HEADER_BYTES:
            end = start + HEADER_BYTES + int.from_bytes(unread[start + 1 : start + 3], "big")
            if end > len(unread):
                break
            name, fields = decode(self.spec, "server", bytes(unread[start:end]))
            self._inbox.append(Frame(name, fields))
            start = end
        del unread[:start]

    def receive_exactly(self, count: int) -> bytes:
        """Read `count` bytes that aren't part of a frame, such as the greeting."""
        data = b""
        while len(data) < count:
            more = self.socket.recv(count - len(data))
            if not more:
                raise ConnectionEnded(f"closed after {len(data)} of {count} bytes")
            data += more
        return data


class RawClient(RawConnection):
    """A raw connection that speaks version 4 or 5, and assigns request ids.

    A frame from the server that its version lacks fails the test.
    """

    def __init__(
        self,
        target: Target,
        secret: bytes,
        *,
        client_id: int | None = None,
        connection: int = 1,
        label: bytes = LABEL,
        first_id: int = 1,
        version: int = SPEC.version,
    ) -> None:
        super().__init__(target)
        self.spec = spec_of(version)
        self.secret = secret
        self.client_id = secrets.randbits(64) if client_id is None else client_id
        self.connection = connection
        self.label = label
        self.nonce = client_nonce(SPEC, secrets.token_bytes(16), connection)
        self.next_id = first_id

    def hello_fields(self) -> dict[str, Any]:
        """Return the fields of a valid hello frame for this connection."""
        fields: dict[str, Any] = {
            "version": self.spec.version,
            "client_id": self.client_id,
            "connection": self.connection,
            "client_nonce": self.nonce,
            "label": self.label,
        }
        fields["mac"] = mac(SPEC, self.secret, self.greeting, fields)
        return fields

    def send_hello(self) -> None:
        self.send("hello", **self.hello_fields())

    def hello(self) -> dict[str, Any]:
        """Perform the handshake, verify the welcome frame, and return that frame's fields."""
        self.send_hello()
        welcome = self.take()
        assert welcome.name == "welcome", f"expected a welcome, got {welcome}"
        expected = proof(SPEC, self.secret, self.greeting, self.nonce, welcome.fields)
        assert welcome.fields["proof"] == expected, "the proof does not match the secret"
        return welcome.fields

    def new_id(self) -> int:
        self.next_id += 1
        return self.next_id - 1

    def acquire(
        self,
        *keys: bytes,
        wait_ms: int = 0,
        lease_ms: int = 60_000,
        limit: int = 1,
        request_id: int | None = None,
    ) -> int:
        """Send an acquire request for one or more keys, and return its request id."""
        request_id = self.new_id() if request_id is None else request_id
        self.send_bytes(
            acquire_bytes(request_id, *keys, wait_ms=wait_ms, lease_ms=lease_ms, limit=limit)
        )
        return request_id

    def hold(
        self, *keys: bytes, lease_ms: int = 60_000, wait_ms: int = WAIT_FOREVER, limit: int = 1
    ) -> int:
        """Acquire one or more keys, wait for the grant, and return the token."""
        request_id = self.acquire(*keys, wait_ms=wait_ms, lease_ms=lease_ms, limit=limit)
        token: int = self.expect("granted", request_id)["token"]
        return token

    def is_free(self, *keys: bytes) -> bool:
        """Return whether all the given keys are free.

        This works by trying to acquire the keys, and releasing them if that succeeds.
        """
        request_id = self.acquire(*keys)
        frame = self.reply(request_id)
        if frame.name == "timed_out":
            return False
        assert frame.name == "granted", f"a try got {frame}"
        self.expect("released", self.release(keys[0], frame.fields["token"]))
        return True

    def release(self, key: bytes, token: int, *, request_id: int | None = None) -> int:
        request_id = self.new_id() if request_id is None else request_id
        self.send("release", request_id=request_id, token=token, key=key)
        return request_id

    def extend(self, key: bytes, token: int, lease_ms: int) -> int:
        request_id = self.new_id()
        self.send("extend", request_id=request_id, token=token, lease_ms=lease_ms, key=key)
        return request_id

    def cancel(self, key: bytes, acquire_id: int) -> int:
        request_id = self.new_id()
        self.send("cancel", request_id=request_id, acquire_id=acquire_id, key=key)
        return request_id

    def send_inspect(self, key: bytes) -> int:
        request_id = self.new_id()
        self.send("inspect", request_id=request_id, key=key)
        return request_id

    def inspect(self, key: bytes) -> Inspection:
        """Ask who holds a key, and wait for the reply."""
        reply = self.expect("holders", self.send_inspect(key))
        oldest = decode_holders(SPEC, reply["oldest"])
        return Inspection(reply["holders"], reply["waiters"], reply["paused_ms"], oldest)

    def ping(self) -> None:
        """Send a ping and wait for the reply."""
        echo = secrets.randbits(64)
        self.send("ping", echo=echo)
        self.take("ping", echo=echo)

    def settle(self) -> None:
        """Wait until the server has handled all requests sent on this connection.

        This works by sending a release with an unknown token, which has no effect, and waiting for
        the reply.
        """
        self.expect("not_held", self.release(b"no such ticket", NEVER_A_TOKEN))

    def expect_quiet(self) -> None:
        """Check that the server has sent no unexpected frames."""
        self.settle()
        assert not self._inbox, f"unexpected frames: {self._inbox}"


def acquire_bytes(
    request_id: int, *keys: bytes, wait_ms: int = 0, lease_ms: int = 60_000, limit: int = 1
) -> bytes:
    """Encode an `acquire`, `acquire_limited` or `acquire_set` frame, as the arguments need."""
    fields: dict[str, Any] = {"request_id": request_id, "wait_ms": wait_ms, "lease_ms": lease_ms}
    if limit > 1:
        (key,) = keys
        return encode(SPEC, "client", "acquire_limited", fields | {"limit": limit, "key": key})
    if len(keys) == 1:
        return encode(SPEC, "client", "acquire", fields | {"key": keys[0]})
    return encode(SPEC, "client", "acquire_set", fields | {"keys": sorted(keys)})


def check_error_text(text: bytes | str) -> None:
    """Check that an error message is printable ASCII and at most 128 bytes long."""
    raw = text.encode() if isinstance(text, str) else text
    assert len(raw) <= 128, f"a text of {len(raw)} bytes: {raw!r}"
    assert all(0x20 <= byte < 0x7F for byte in raw), f"not printable ASCII: {raw!r}"
