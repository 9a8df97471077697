"""Tests version 3 sessions with the memory-mode dispatcher."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from ticketing_server.dispatcher.interface import Peer
from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.session import Session
from ticketing_server.protocol.session_v3 import SessionV3
from ticketing_spec.codec import fingerprint, mac

from tests.protocol.test_session_v3 import (
    ENTROPY,
    SECOND,
    SECRET,
    SPEC_V3,
    Named,
    replies,
    request,
)


class Bench:
    """A test rig that runs a dispatcher on a manual clock and records each connection's output."""

    def __init__(self, **limits: int) -> None:
        self.dispatcher = MemoryDispatcher(1000, {3: SessionV3, 4: Session})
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
        self.dispatcher.open(connection, Peer("tcp", "127.0.0.1:9", 3), entropy, self.now_ns)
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


def test_a_lease_over_tells_nobody_and_hands_on_exactly() -> None:
    bench = Bench()
    for connection in (1, 2):
        bench.open_v3(connection)
        bench.acquire(connection, 1, b"k", wait_s=255, lease_s=7)
    bench.token(1)
    assert bench.deadline is not None
    assert bench.deadline <= bench.now_ns + 7 * SECOND
    bench.advance(6_999)
    assert bench.replies(2) == []
    bench.advance(1)
    bench.token(2)
    assert bench.take(1) == b""


def test_a_wait_ends_exactly() -> None:
    bench = Bench()
    bench.open_v3(1)
    bench.acquire(1, 1, b"k")
    bench.token(1)
    bench.acquire(1, 2, b"k", wait_s=3)
    bench.advance(2_999)
    assert bench.replies(1) == []
    bench.advance(1)
    assert bench.replies(1) == [("timed_out", {"request_id": 2})]


def test_waiters_leave_and_tickets_stay_when_the_connection_ends() -> None:
    bench = Bench()
    for connection in (1, 2, 3):
        bench.open_v3(connection)
        bench.acquire(connection, 1, b"k", wait_s=255, lease_s=60)
    token = bench.token(1)
    bench.dispatcher.close(2)
    bench.turn()
    assert bench.dispatcher.counters().waiters_detached == 0
    bench.dispatcher.close(1)
    bench.turn()
    assert bench.replies(3) == []
    bench.turn((3, request("release", request_id=2, token=token, key=b"k")))
    assert [name for name, _ in bench.replies(3)] == ["released", "granted"]


def test_a_wrong_answer_waits_and_closes() -> None:
    bench = Bench()
    bench.dispatcher.open(1, Peer("tcp", "127.0.0.1:9", 3), ENTROPY, bench.now_ns)
    bench.turn()
    assert len(bench.take(1)) == 28
    bench.turn((1, bytes(32)))
    bench.advance(99)
    assert bench.take(1) == b""
    bench.advance(201)
    assert bench.take(1) == b"\x00"
    assert 1 in bench.closed


def test_the_handshake_timeout_is_a_bare_close() -> None:
    bench = Bench()
    bench.dispatcher.open(1, Peer("tcp", "127.0.0.1:9", 3), ENTROPY, bench.now_ns)
    bench.turn()
    bench.take(1)
    bench.advance(4_999)
    assert 1 not in bench.closed
    bench.advance(1)
    assert 1 in bench.closed
    assert bench.take(1) == b""


def test_silence_closes_nobody() -> None:
    bench = Bench(keepalive_s=1)
    bench.open_v3(1)
    bench.advance(3_600_000)
    assert bench.closed == {}
