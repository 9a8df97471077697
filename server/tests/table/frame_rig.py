"""Drives either lock table with encoded requests."""

from struct import pack
from typing import Any

from ticketing_server.protocol.limits import Limits
from ticketing_server.table.interface import Table
from ticketing_server.table.link import TableLink

from tests.table.table_pair import read_replies, u64

FOREVER = 0xFFFFFFFF


def frame(op: str, request_id: int, rest: bytes) -> bytes:
    return pack(">BHQ", ord(op), 8 + len(rest), request_id) + rest


def acquire(request_id: int, key: bytes, limit: int = 1, wait_ms: int = FOREVER) -> bytes:
    times = pack(">II", wait_ms, 1_000)
    if limit == 1:
        return frame("A", request_id, times + key)
    return frame("M", request_id, times + pack(">H", limit) + key)


def release(token: int, key: bytes) -> bytes:
    return frame("R", 0, u64(token) + key)


class FrameRig:
    """A table in memory mode with one connection. Tokens begin at 1."""

    def __init__(self, table: Table, held_keys: int = 1_000_000, **hello: Any) -> None:
        table.configure(Limits(held_keys=held_keys), 0)
        self.table, self.inbox, self.now = table, table.inbox(), 0
        self.inbox.connect(TableLink(0, 1, b"a client", **{"protocol": 5} | hello))

    def turn(self, *frames: bytes) -> list[Any]:
        assert self.inbox.feed(1, b"".join(frames)) is None
        return read_replies(b"".join(data for _, data in self.inbox.turn(self.now)[0]))

    def later_turns(self) -> list[list[Any]]:
        turns = []
        while self.table.wake_at() <= self.now or self.inbox.late:
            turns.append(self.turn())
        return turns
