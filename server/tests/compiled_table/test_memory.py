"""Tests the memory use of the compiled lock table."""

import ctypes
import gc
from struct import pack

import pytest
from ticketing_server.protocol import wire
from ticketing_server.protocol.limits import Limits
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.link import TableLink

from tests.compiled_table.table_traffic import FOREVER, frame

pytest.importorskip("ticketing_engine", reason="the package ticketing-engine isn't installed")

ITEMS = 40_000
LIBC = ctypes.CDLL(None)
if not hasattr(LIBC, "mallinfo2"):
    pytest.skip("only glibc 2.33 or newer tells how much memory is used", allow_module_level=True)


class Mallinfo(ctypes.Structure):
    """The result of `mallinfo2`."""

    _fields_ = [
        (name, ctypes.c_size_t)
        for name in (
            "arena",
            "ordblks",
            "smblks",
            "hblks",
            "hblkhd",
            "usmblks",
            "fsmblks",
            "uordblks",
            "fordblks",
            "keepcost",
        )
    ]


LIBC.mallinfo2.restype = Mallinfo


def used_bytes() -> int:
    """Return the number of bytes currently allocated."""
    gc.collect()
    info = LIBC.mallinfo2()
    return int(info.uordblks + info.hblkhd)


class Client:
    """A test helper that sends one client's requests to a lock table."""

    def __init__(self) -> None:
        self.table = CompiledTable(1)
        self.table.configure(Limits(), 0)
        self.inbox = self.table.inbox()
        self.inbox.connect(TableLink(0, 1, b"a client", protocol=5))
        self.now = 0

    def send(self, *frames: bytes) -> None:
        """Process these requests as one batch."""
        self.now += 1
        self.inbox.feed(1, b"".join(frames))
        self.inbox.turn(self.now)


def acquire(request_id: int, key: bytes, wait_ms: int = 0) -> bytes:
    return frame(wire.ACQUIRE, request_id, pack(">II", wait_ms, 60_000), key)


def test_a_request_that_is_sent_again_takes_no_memory() -> None:
    """Resending a request doesn't increase memory use.

    If each resend left a deadline behind, it would also slow the server down, because the table
    scans all deadlines whenever too many have accumulated.
    """
    client = Client()
    client.send(acquire(0, b"a key"))
    before = used_bytes()
    for waiter in range(1, 101):
        again = (acquire(waiter, b"a key", FOREVER - 1), acquire(waiter, b"a key", FOREVER - 2))
        client.send(*again * 400)
    assert client.table.counts().attached == 100
    assert used_bytes() - before < 500_000


def test_a_timeout_that_is_withdrawn_takes_no_memory() -> None:
    """If stale deadlines piled up, the table would later have to skip all of them at once."""
    client = Client()
    client.send(acquire(0, b"a key"))
    turns = [range(begin, begin + 1_000) for begin in range(1, ITEMS, 1_000)]
    used = []
    for wait_ms in (FOREVER, 60_000, FOREVER):
        for turn in turns:
            client.send(*(acquire(number, b"a key", wait_ms) for number in turn))
        used.append(used_bytes())
    before, with_timeouts, after = used
    assert after - before < (with_timeouts - before) / 10


@pytest.mark.parametrize("what", ["tickets", "waiters", "readers"])
def test_ended_tickets_and_waiters_take_no_memory(what: str) -> None:
    """Memory is freed when tickets and waiters are removed.

    The test removes the oldest first, as a typical workload would.
    """

    def key_of(number: int) -> bytes:
        return {"tickets": b"%d" % number, "waiters": b"a key", "readers": b"shared"}[what]

    def request(number: int) -> bytes:
        if what == "readers":
            return frame(wire.ACQUIRE_LIMITED, number, pack(">II", 0, 60_000), b"\xff\xffshared")
        return acquire(number, key_of(number), FOREVER)

    client = Client()
    client.send(acquire(0, b"a key"))
    before = used_bytes()
    turns = [range(begin, begin + 1_000) for begin in range(1, ITEMS, 1_000)]
    for turn in turns:
        client.send(*map(request, turn))
    assert client.table.counts().tickets + client.table.counts().attached == ITEMS + 1
    full = used_bytes()
    for turn in turns:
        client.send(*(frame(wire.CANCEL, 0, pack(">Q", n), key_of(n)) for n in turn))
    assert client.table.counts().tickets + client.table.counts().attached == 1
    assert used_bytes() - before < (full - before) / 10
