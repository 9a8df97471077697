"""Drives the memory-mode dispatcher with a manual clock and the spec's codec."""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any

import pytest
from ticketing_server.dispatcher.interface import Output, Peer
from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.protocol.limits import Limits
from ticketing_spec import load_spec
from ticketing_spec.codec import client_nonce, decode, encode, fingerprint, mac, split

from tests.protocol.frames_v3 import SPEC_V3, replies, request

SPEC = load_spec()
SECRET = b"a secret for tests"
MS = 1_000_000
SECOND = 1_000_000_000
FOREVER = 0xFFFFFFFF
FIRST_TOKEN = 1 << 40

type Frame = tuple[str, dict[str, Any]]

defers_requests = pytest.mark.parametrize("each_table", ["python"], indirect=True)
"""Limits a test to the Python table, because the compiled table never defers a request."""


@dataclass(frozen=True)
class Named:
    """A named secret."""

    name: str
    value: bytes
    prefix: bytes | None = b""


@dataclass
class Peered:
    """Records the output sent to a connection, and whether the connection was closed."""

    number: int
    greeting: bytes = b""
    frames: list[Frame] = field(default_factory=list)
    sent: int = 0
    close: str = "no"
    _rest: bytes = b""

    def take(self) -> list[Frame]:
        """Return the frames received since the last call."""
        frames, self.frames = self.frames, []
        return frames

    def got(self, output: Output) -> None:
        """Record one output from the dispatcher."""
        data = output.data
        self.sent += len(data)
        if not self.greeting:
            self.greeting, data = data[:26], data[26:]
        whole, rest = split(SPEC, "server", self._rest + data)
        assert not rest, "an output holds whole frames"
        self.frames += [decode(SPEC, "server", frame) for frame in whole]
        assert self.close == "no", "nothing is sent after the last word"
        self.close = output.close


class Driver:
    """A dispatcher and its connections. Tests advance the clock with `turn`."""

    def __init__(self, limits: Limits | None = None, *secrets: Named) -> None:
        self.now = 1000 * SECOND
        self.dispatcher = MemoryDispatcher(FIRST_TOKEN)
        self.configure(limits or Limits(), *secrets)
        self.peers: dict[int, Peered] = {}
        self.deadline: int | None = None
        self._next_request = 0

    def configure(self, limits: Limits, *secrets: Named) -> None:
        """Set the dispatcher's limits and secrets."""
        self.dispatcher.configure(limits, secrets or (Named("test", SECRET),), self.now)

    def open(self, peer: Peer | None = None, entropy: bytes | None = None) -> Peered:
        """Open a connection and read its greeting."""
        peered = Peered(len(self.peers) + 1)
        self.peers[peered.number] = peered
        drawn = entropy or peered.number.to_bytes(16, "big") * 2
        self.dispatcher.open(
            peered.number, peer or Peer("tcp", f"127.0.0.1:{peered.number}"), drawn, self.now
        )
        self.turn()
        return peered

    def hello(
        self,
        peered: Peered,
        client: int = 1,
        connection: int = 1,
        secret: bytes = SECRET,
        **changes: Any,
    ) -> bytes:
        """Build a hello frame for this connection."""
        fields: dict[str, Any] = {
            "version": 4,
            "client_id": client,
            "connection": connection,
            "client_nonce": client_nonce(SPEC, bytes(16), connection),
            "label": b"test:1;python/0.1.0",
        }
        fields |= changes
        fields["mac"] = mac(SPEC, secret, peered.greeting, fields)
        return encode(SPEC, "client", "hello", fields)

    def connect(self, client: int = 1, connection: int = 1, **changes: Any) -> Peered:
        """Open a connection and complete the handshake."""
        peered = self.open()
        self.feed(peered, self.hello(peered, client, connection, **changes))
        frames = peered.take()
        assert [name for name, _ in frames] == ["welcome"], frames
        return peered

    def put(self, peered: Peered, data: bytes) -> None:
        """Feed bytes to the dispatcher without calling `turn` to process them."""
        self.dispatcher.feed(peered.number, data, self.now)

    def feed(self, peered: Peered, data: bytes) -> None:
        """Feed in bytes received on a connection, and process them immediately."""
        self.put(peered, data)
        self.turn()

    def request(self, peered: Peered, name: str, **fields: Any) -> int:
        """Queue a request for the next call to `turn`, and return its id."""
        self._next_request += 1
        number = int(fields.pop("request_id", self._next_request))
        self.put(peered, encode(SPEC, "client", name, {"request_id": number, **fields}))
        return number

    def acquire(
        self,
        peered: Peered,
        key: bytes | list[bytes] = b"k",
        wait_ms: int = FOREVER,
        lease_ms: int = 30_000,
        **fields: Any,
    ) -> int:
        """Send and process an acquire request for one or more keys, and return its id."""
        what = {"keys": key} if isinstance(key, list) else {"key": key}
        name = "acquire_set" if isinstance(key, list) else "acquire"
        number = self.request(peered, name, wait_ms=wait_ms, lease_ms=lease_ms, **what, **fields)
        self.turn()
        return number

    def hold(self, peered: Peered, key: bytes | list[bytes] = b"k", lease_ms: int = 30_000) -> int:
        """Acquire one or more free keys, and return the token."""
        number = self.acquire(peered, key, lease_ms=lease_ms)
        ((name, fields),) = peered.take()
        assert (name, fields["request_id"], fields["waited_ms"]) == ("granted", number, 0)
        return int(fields["token"])

    def turn(self, ns: int = 0) -> None:
        """Advance the clock by `ns`, and let the dispatcher process its pending input."""
        self.now += ns
        outputs, self.deadline = self.dispatcher.end_turn(self.now)
        for output in outputs:
            self.peers[output.connection].got(output)

    def run_until(self, end_ns: int) -> list[int]:
        """Run the dispatcher at each of its deadlines up to `end_ns`, and return those times."""
        turns = []
        while self.deadline is not None and self.deadline <= end_ns:
            self.now = max(self.now, self.deadline)
            turns.append(self.now)
            self.turn()
            assert len(turns) < 10_000
        self.now = end_ns
        return turns


def finished(steps: Iterator[Any]) -> Any:
    """Return the page that an incremental query builds."""
    return next(page for page in steps if page is not None)


def names(peered: Peered) -> list[str]:
    return [name for name, _ in peered.take()]


def only(peered: Peered) -> tuple[str, dict[str, Any]]:
    frames = peered.take()
    assert len(frames) == 1, frames
    return frames[0]


def error(peered: Peered) -> tuple[int, str]:
    """Return the error code and message that a connection received before it was closed."""
    name, fields = only(peered)
    assert name == "error"
    assert peered.close == "linger"
    return fields["code"], bytes(fields["text"]).decode("ascii")


class DriverV3:
    """A dispatcher with version 3 connections. It records each connection's output."""

    def __init__(self, **limits: int) -> None:
        self.dispatcher = MemoryDispatcher(1000)
        self.now_ns = 5 * SECOND
        self.dispatcher.configure(replace(Limits(), **limits), [Named("s", SECRET)], self.now_ns)
        self.said: dict[int, bytes] = {}
        self.closed: dict[int, str] = {}
        self.deadline: int | None = None

    def turn(self, *fed: tuple[int, bytes]) -> None:
        for connection, data in fed:
            self.dispatcher.feed(connection, data, self.now_ns)
        outputs, self.deadline = self.dispatcher.end_turn(self.now_ns)
        for output in outputs:
            self.said[output.connection] = self.said.get(output.connection, b"") + output.data
            if output.close != "no":
                self.closed[output.connection] = output.close

    def advance(self, milliseconds: int) -> None:
        self.now_ns += milliseconds * 1_000_000
        self.turn()

    def take(self, connection: int) -> bytes:
        return self.said.pop(connection, b"")

    def replies(self, connection: int) -> list[tuple[str, dict[str, Any]]]:
        return replies(self.take(connection))

    def open_v3(self, connection: int) -> None:
        entropy = connection.to_bytes(2, "big") * 16
        self.dispatcher.open(
            connection, Peer("tcp", "127.0.0.1:9", is_version_3=True), entropy, self.now_ns
        )
        self.turn()
        greeting = self.take(connection)
        fields = {"fingerprint": fingerprint(SPEC_V3, None)}
        self.turn((connection, mac(SPEC_V3, SECRET, greeting, fields)))
        assert self.take(connection) == b"\x01"

    def acquire(
        self, connection: int, request_id: int, key: bytes, wait_s: int = 9, lease_s: int = 60
    ) -> None:
        fields = {"request_id": request_id, "wait_s": wait_s, "lease_s": lease_s}
        self.turn((connection, request("acquire", **fields, key=key)))

    def token(self, connection: int) -> int:
        ((name, fields),) = self.replies(connection)
        assert name == "granted"
        token: int = fields["token"]
        return token
