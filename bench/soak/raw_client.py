"""The frames and connections from which the attacks are built."""

import json
import socket
import ssl
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from struct import Struct, pack
from typing import NamedTuple

from ticketing_conformance.frame_socket import FrameSocket, frame, hello_body
from ticketing_server.cluster.serving import fingerprint
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import constants_v3_gen as v3
from ticketing_server.protocol.session_v3 import FINGERPRINT_STANDALONE, client_mac
from ticketing_server.testing import ServerProcess

FOREVER = 0xFFFFFFFF
BATCH = 1_000
_GRANT = Struct("11x8s4x")
_TIMEOUT_S = 30.0


class Victim(NamedTuple):
    """The server under attack. Its secret must be empty."""

    address: tuple[str, int]
    v3_address: tuple[str, int]
    fingerprint: bytes
    """The fingerprint that version 3 clients need for the handshake."""


def victim_of(server: ServerProcess) -> Victim:
    """Return the details that an attacker needs to connect to a server."""
    status = json.loads(server.get("/status"))
    pinned = FINGERPRINT_STANDALONE
    if status["mode"] == "cluster":
        pinned = fingerprint(bytes.fromhex(status["node"]["cluster_id"]))
    return Victim(server.address, server.v3_address, pinned)


class Refused(ConnectionError):
    """Raised if the server refuses a request or a connection because of a limit."""


PING = frame(c.OP_PING, bytes(8))


class _Stream(FrameSocket):
    """Sends frames of any protocol version in bulk."""

    def __init__(self, address: tuple[str, int], tls: ssl.SSLContext | None = None) -> None:
        super().__init__(address, _TIMEOUT_S, tls, tls_name=address[0])
        self._discarded = b""
        """The first chunk of data that `discard` has read."""

    def discard(self) -> threading.Thread:
        """Start a thread that discards all replies until the server closes the connection."""
        self.socket.settimeout(None)

        def read() -> None:
            with suppress(OSError):
                while data := self.socket.recv(1 << 20):
                    self._discarded = self._discarded or data

        thread = threading.Thread(target=read, daemon=True)
        thread.start()
        return thread

    def flood(self, frames: Iterable[bytes]) -> None:
        """Send frames, then disconnect once the server has processed all of them."""
        reader = self.discard()
        self.send(frames)
        # Closing the socket would reset the connection, and discard the requests still in transit.
        self.socket.shutdown(socket.SHUT_WR)
        reader.join()
        if not self._discarded or self._discarded[0] in (c.REPLY_ERROR, v3.REPLY_ERROR):
            sys.exit(f"the server did not accept the attack's requests: {self._discarded[:80]!r}")

    def send(self, frames: Iterable[bytes]) -> None:
        """Send frames as fast as the server accepts them."""
        waiting: list[bytes] = []
        for request in frames:
            waiting.append(request)
            if len(waiting) == BATCH:
                self.socket.sendall(b"".join(waiting))
                waiting.clear()
        self.socket.sendall(b"".join(waiting))


class Connection(_Stream):
    """A client connection of the current protocol version."""

    def __init__(
        self,
        address: tuple[str, int],
        client_id: int,
        number: int = 1,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """Connect to the server and complete the handshake."""
        super().__init__(address, tls)
        hello = hello_body(
            self.read_exactly(c.GREETING_BYTES),
            secret=b"",
            version=c.PROTOCOL_VERSION,
            client_id=client_id,
            connection=number,
            label=b"attacks;python/0".rjust(c.LABEL_BYTES_MAX, b"-"),
        )
        self.socket.sendall(frame(c.OP_HELLO, hello))
        op, body = self.expect_frame()
        if op != c.REPLY_WELCOME:
            self.close()
            if op == c.REPLY_ERROR and body[8] == c.ERROR_TOO_MANY_CONNECTIONS:
                raise Refused("too many connections")
            raise ConnectionError(f"not welcomed: {body!r}")

    def read_token(self) -> bytes:
        """Read the next frame, which must be a grant, and return its token."""
        op, body = self.expect_frame()
        if op == c.REPLY_OVERLOADED:
            raise Refused("overloaded")
        if op != c.REPLY_GRANTED:
            raise ConnectionError(f"not granted: {op} {body!r}")
        return body[8:16]

    def send_batch(self, frames: Iterable[bytes]) -> Counter[int]:
        """Send frames, wait until the server has applied them, and count its replies by opcode."""
        # Unlike a ping, an inspect request is answered in order.
        self.send([*frames, inspect(b"end of the batch")])
        replies = Counter[int]()
        while (op := self.expect_frame()[0]) != c.REPLY_HOLDERS:
            replies[op] += 1
        return replies

    def hold_batch(self, first: int, lease_ms: int) -> list[bytes]:
        """Acquire a batch of consecutively numbered keys, and return their tokens.

        Frames are encoded and decoded in bulk, because the attacker shares the server's CPUs.
        """
        head = acquire(1, b"000000", lease_ms=lease_ms)[:-6]
        self.socket.sendall(b"".join([b"%s%06d" % (head, first + n) for n in range(BATCH)]))
        grants = b""
        while len(grants) < BATCH * _GRANT.size:
            # A refusal is shorter than a grant, so waiting for the full size could hang.
            grants += self.read_some(BATCH * _GRANT.size - len(grants))
            if c.REPLY_OVERLOADED in grants[:: _GRANT.size]:
                raise Refused("overloaded")
        if set(grants[:: _GRANT.size]) != {c.REPLY_GRANTED}:
            raise ConnectionError(f"not all keys from {first} onwards were granted")
        return [token for (token,) in _GRANT.iter_unpack(grants)]

    def hold_and_release(self, key: bytes) -> tuple[float, float]:
        """Acquire a lock and release it immediately. Return how long each step took, in ms."""
        begun_s = time.monotonic()
        self.socket.sendall(acquire(1, key, wait_ms=0))
        token = self.read_token()
        granted_s = time.monotonic()
        self.socket.sendall(release(token, key))
        op, body = self.expect_frame()
        if op != c.REPLY_RELEASED:
            raise ConnectionError(f"not released: {op} {body!r}")
        return 1000 * (granted_s - begun_s), 1000 * (time.monotonic() - granted_s)


class ConnectionV3(_Stream):
    """A version 3 client connection."""

    def __init__(self, victim: Victim) -> None:
        """Connect to the server and complete the handshake."""
        super().__init__(victim.v3_address)
        self.socket.sendall(
            client_mac(b"", self.read_exactly(v3.GREETING_BYTES), victim.fingerprint)
        )
        if self.read_exactly(1)[0] != v3.VERDICT_ACCEPTED:
            raise ConnectionError("the server rejected the version 3 handshake")


def acquire(number: int, *keys: bytes, wait_ms: int = FOREVER, lease_ms: int = 600_000) -> bytes:
    """Encode an acquire request for one or more keys, which must be in ascending order."""
    head = pack(">QII", number, wait_ms, lease_ms)
    if len(keys) == 1:
        return frame(c.OP_ACQUIRE, head + keys[0])
    return frame(c.OP_ACQUIRE_SET, head + _key_set(keys))


def acquire_shared(number: int, key: bytes, lease_ms: int) -> bytes:
    """Encode a reader's acquire request."""
    head = pack(">QIIH", number, FOREVER, lease_ms, c.HOLDER_LIMIT_SHARED)
    return frame(c.OP_ACQUIRE_LIMITED, head + key)


def acquire_v3(number: int, *keys: bytes, wait_s: int = 250) -> bytes:
    """Encode a version 3 acquire request; see `acquire`."""
    head = pack(">QBB", number, wait_s, v3.LEASE_S_MAX)
    if len(keys) == 1:
        return frame(v3.OP_ACQUIRE, head + keys[0])
    return frame(v3.OP_ACQUIRE_SET, head + _key_set(keys))


def _key_set(keys: tuple[bytes, ...]) -> bytes:
    return bytes((len(keys),)) + b"".join(bytes((len(key),)) + key for key in keys)


def release(token: bytes, key: bytes) -> bytes:
    """Encode a request to release a ticket."""
    return frame(c.OP_RELEASE, bytes(8) + token + key)


def inspect(key: bytes) -> bytes:
    """Encode a request that asks who holds a key."""
    return frame(c.OP_INSPECT, bytes(8) + key)


def long_key(number: int, place: int = 0) -> bytes:
    """Return a key of the greatest length. Keys with the same number ascend with `place`."""
    return (b"%09d/%02d" % (number, place)).ljust(c.KEY_BYTES_MAX, b".")


def long_set(number: int) -> bytes:
    """Encode the costliest request: it wants 16 long keys, and waits for one of 100 `gates`."""
    keys = (long_key(100 + number, place) for place in range(c.SET_KEYS_MAX - 1))
    return acquire(1_000 + number, long_key(number % 100), *keys, wait_ms=_own_ms(number))


def gates() -> list[bytes]:
    """Encode the requests that take the keys for which `long_set` waits."""
    return [acquire(1 + number, long_key(number)) for number in range(100)]


def long_reader(number: int) -> bytes:
    """Encode the request for the costliest ticket: it is shared, and has its own long key."""
    return acquire_shared(1_000 + number, long_key(100 + number, 99), _own_ms(number))


def _own_ms(number: int) -> int:
    """Return a duration below a day that few others have, because close deadlines share memory."""
    return 600_000 + 1_000 * (number % 80_000)
