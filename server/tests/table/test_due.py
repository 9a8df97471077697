"""Tests that simultaneous expiries are processed over several event loop iterations.

Once an item's deadline has passed, the table must treat it as expired, even if it hasn't been
removed yet.
"""

from struct import pack

import pytest
from ticketing_server.protocol.commands import CONNECT_COMMAND, DISCONNECT_COMMAND, RELEASE_KEYS
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.wire import (
    ACQUIRE,
    ACQUIRE_SET,
    CANCEL,
    CANCELLED,
    EXTEND,
    GRANTED,
    NOT_HELD,
    OVERLOADED,
    RELEASE,
    RELEASED,
    TIMED_OUT,
)
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.expiry import QUIET_WAITERS_MAX, WORK_PER_END, WORK_PER_TURN
from ticketing_server.table.python.image import dump
from ticketing_server.table.python.state import WAITERS_PER_REQUEST_ID
from ticketing_server.table.python.table import PythonTable

from tests.table.command_rig import FOREVER, MS, CommandRig

MANY = 10 * WORK_PER_TURN
LAST = b"%d" % (MANY - 1)


def overdue() -> tuple[CommandRig, bytes]:
    """Return a table with a backlog of expired leases, and the last lease's token."""
    bench = CommandRig()
    bench.apply([bench.acquire(b"%d" % number, lease_ms=500) for number in range(MANY)])
    token = bench.holder(LAST)
    bench.now += 500 * MS
    bench.apply([])
    assert MANY - WORK_PER_TURN < bench.table.tickets < MANY
    assert bench.holder(LAST) == token
    return bench, token


@pytest.mark.parametrize(
    "ask",
    [
        lambda bench, token: bench.release(token, LAST),
        lambda bench, token: (RELEASE_KEYS, bytes(8), token, (LAST,)),
        lambda bench, token: (EXTEND, bytes(8), token, pack(">I", 9_000) + LAST),
    ],
    ids=["release", "release of version 3", "extend"],
)
def test_a_lease_that_is_over_is_held_by_nobody(ask: object) -> None:
    bench, token = overdue()
    assert callable(ask)
    assert bench.apply([ask(bench, token)])[-11:-8] == NOT_HELD
    assert bench.table.ticket_of(LAST) is None


def test_the_key_of_a_lease_that_is_over_is_free() -> None:
    """A key is free once its lease expires, even if the expiry hasn't been processed yet.

    A non-blocking acquire by the previous holder succeeds with a new token.
    """
    bench, token = overdue()
    reply = bench.apply([bench.acquire(LAST, wait_ms=0)])[-23:]
    assert reply[:3] == GRANTED
    assert reply[11:19] > token


def test_the_key_of_an_expired_lease_goes_to_the_first_waiter() -> None:
    bench = CommandRig()
    bench.apply([bench.acquire(b"%d" % number, lease_ms=500) for number in range(MANY)])
    other = TableLink(0, 2, b"client02")
    bench.apply([CONNECT_COMMAND], other)
    bench.apply([bench.acquire(LAST)], other)
    bench.now += 500 * MS
    assert bench.apply([bench.acquire(LAST, wait_ms=0)])[-11:-8] == TIMED_OUT
    assert bench.apply([], other)[:3] == GRANTED


@pytest.mark.parametrize(
    ("lease_ms", "wait_ms", "reply"),
    [(501, FOREVER, GRANTED), (501, 501, GRANTED), (502, 501, TIMED_OUT), (9_000, 501, TIMED_OUT)],
)
@pytest.mark.parametrize("other_waiters", [0, MANY])
def test_a_backlog_of_expired_leases_does_not_delay_a_waiter(
    lease_ms: int, wait_ms: int, reply: bytes, other_waiters: int
) -> None:
    """The reply depends on which came first: the end of the holder's lease, or the timeout."""
    bench = CommandRig()
    bench.apply([bench.acquire(b"busy") for _ in range(other_waiters)])
    bench.apply([bench.acquire(b"%d" % number, lease_ms=500) for number in range(MANY)])
    bench.apply([bench.acquire(b"k", lease_ms=lease_ms)])
    other = TableLink(0, 2, b"client02")
    bench.apply([CONNECT_COMMAND, bench.acquire(b"k", wait_ms=wait_ms)], other)
    bench.now += 500 * MS
    assert bench.apply([], other) == b""
    bench.now += 2 * MS
    assert bench.apply([], other)[:3] == reply
    assert bench.table.tickets > MANY // 2


def test_during_a_backlog_every_connection_gets_its_turn() -> None:
    """There are too many connections to check at once, and only the last one has to be served."""
    bench = CommandRig()
    bench.apply([bench.acquire(b"busy") for _ in range(MANY)])
    bench.apply([bench.acquire(b"%d" % number, lease_ms=500) for number in range(MANY)])
    for number in range(2, WORK_PER_TURN):
        link = TableLink(0, number, b"%08d" % number)
        bench.apply([CONNECT_COMMAND, bench.acquire(b"busy")], link)
    bench.apply([bench.acquire(LAST)], link)
    bench.now += 500 * MS
    replies = b""
    for _ in range(10):
        replies += bench.apply([], link)
        bench.now += MS
    assert replies[:3] == GRANTED
    assert bench.table.tickets > MANY // 2


def test_during_a_backlog_blocked_sets_do_not_hide_a_later_waiter() -> None:
    bench = CommandRig()
    bench.apply([bench.acquire(b"busy") for _ in range(MANY)])
    bench.apply([bench.acquire(b"%d" % number, lease_ms=500) for number in range(MANY)])
    other = TableLink(0, 2, b"client02")
    operand, keys = pack(">II", FOREVER, 30_000), (b"busy", *(b"x%02d" % n for n in range(15)))
    sets = [(ACQUIRE_SET, b"%08d" % number, operand, keys) for number in range(20)]
    bench.apply([CONNECT_COMMAND, *sets, bench.acquire(LAST)], other)
    bench.now += 500 * MS
    assert bench.apply([], other)[:3] == GRANTED


def test_during_a_backlog_a_connection_with_many_waiters_is_served_too() -> None:
    bench = CommandRig()
    bench.apply([bench.acquire(b"%d" % number, lease_ms=500) for number in range(MANY)])
    other = TableLink(0, 2, b"client02")
    waits = [bench.acquire(b"busy") for _ in range(QUIET_WAITERS_MAX + 1)]
    bench.apply([CONNECT_COMMAND, *waits, bench.acquire(LAST)], other)
    bench.now += 500 * MS
    assert b"".join(bench.apply([], other) for _ in range(5))[:3] == GRANTED
    assert bench.table.tickets > MANY // 2


def test_leases_that_are_over_fill_no_limit() -> None:
    bench = CommandRig()
    bench.table.configure(Limits(held_keys=MANY), bench.now)
    bench.apply([bench.acquire(b"%d" % number, lease_ms=500) for number in range(MANY)])
    bench.now += 500 * MS
    new = [bench.acquire(b"new %d" % number) for number in range(MANY // 2)]
    assert OVERLOADED not in bench.apply(new)
    assert bench.table.held_keys <= MANY


def test_many_waiters_of_a_connection_that_ended_are_passed_over_soon() -> None:
    """If a connection with many waiters closes, the table detaches the waiters in batches."""
    bench = CommandRig()
    gone = TableLink(0, 2, b"client02")
    bench.apply([bench.acquire(b"k")])
    bench.apply([CONNECT_COMMAND, *(bench.acquire(b"k") for _ in range(MANY))], gone)
    bench.apply([bench.acquire(b"k")])
    bench.apply([DISCONNECT_COMMAND], gone)
    assert (bench.table.attached, bench.table.held_back) == (1, MANY)
    assert bench.apply([bench.release(bench.holder(b"k"), b"k")])[:3] == RELEASED
    turns = 0
    data = b""
    while bench.table.wake_at() <= bench.now:
        data += bench.apply([])
        turns += 1
    assert data[:3] == GRANTED
    assert bench.table.detached == MANY
    assert turns <= MANY * (WORK_PER_END + 2) // WORK_PER_TURN + 2
    assert gone.out == []


def test_one_request_id_has_few_waiters() -> None:
    """REQ-ACQUIRE-QUEUELIMIT: the number of waiters per request id is limited.

    Otherwise, lookups by request id could become arbitrarily slow.
    """
    bench = CommandRig()
    bench.apply([bench.acquire(b"k")])
    operand = pack(">II", FOREVER, 30_000)
    sets = [(ACQUIRE_SET, bytes(8), operand, (b"%04d" % number, b"k")) for number in range(1_000)]
    refused = 1_000 - WAITERS_PER_REQUEST_ID
    assert bench.apply([*sets]) == (OVERLOADED + bytes(8)) * refused
    assert bench.apply([(CANCEL, b"cancel 1", bytes(8), b"k")]) == CANCELLED + b"cancel 1"
    assert bench.table.attached == 0


def test_a_table_from_an_image_does_as_much_in_a_turn() -> None:
    """A restored table does the same amount of work per batch as the original.

    Stale deadlines aren't serialised, so only the original table has them. They must not count
    towards the work budget, or replicas would diverge.
    """
    table = PythonTable(1)
    gone = TableLink(0, 2, b"client02")
    operand = pack(">II", FOREVER, 500)
    table.apply(0, [(gone, [CONNECT_COMMAND, (ACQUIRE, bytes(8), operand, b"short")])])
    ticket = table.ticket_of(b"short")
    assert ticket is not None
    waits = [(ACQUIRE, b"%08d" % number, operand, b"k") for number in range(32)]
    held = (ACQUIRE, b"the hold", pack(">II", FOREVER, 60_000), b"k")
    table.apply(0, [(gone, [(RELEASE, bytes(8), ticket.token, b"short"), held, *waits])])
    loaded = PythonTable.load(dump(table))
    for each in (table, loaded):
        each.apply(500 * MS, [(each.connections[2], [DISCONNECT_COMMAND])])
    assert dump(table) == dump(loaded)
