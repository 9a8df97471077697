"""Builds tables with every kind of state, and their whole and damaged images."""

from collections.abc import Iterator
from struct import pack
from unittest.mock import patch

from ticketing_server.protocol.commands import CONNECT_COMMAND
from ticketing_server.protocol.limits import Limits, Term
from ticketing_server.protocol.wire import ACQUIRE, ACQUIRE_LIMITED, ACQUIRE_SET, Command
from ticketing_server.table.link import TableLink
from ticketing_server.table.python import grants
from ticketing_server.table.python.image import dump
from ticketing_server.table.python.table import PythonTable

MS = 1_000_000
FOREVER = 0xFFFFFFFF
T0 = 1 << 50


def acquire(number: int, *keys: bytes, wait_ms: int = FOREVER, lease_ms: int = 9_000) -> Command:
    operand = pack(">II", wait_ms, lease_ms)
    if len(keys) == 1:
        return (ACQUIRE, number.to_bytes(8, "big"), operand, keys[0])
    return (ACQUIRE_SET, number.to_bytes(8, "big"), operand, keys)


def full_table() -> PythonTable:
    """Return a table that is in its second term and contains every kind of state."""
    table = PythonTable(1)
    old = TableLink(1, 7, b"client01")
    leaver = TableLink(1, 8, b"client02", leaves=True)
    table.begin_term(Term(1, Limits(restart_grace_ms=1)), T0)
    table.apply(T0, [(old, [CONNECT_COMMAND]), (leaver, [CONNECT_COMMAND])])
    table.apply(T0 + 2 * MS, [(old, [acquire(1, b"a"), acquire(2, b"b", b"c")])])
    table.apply(
        T0 + 3 * MS, [(old, [acquire(3, b"a", wait_ms=7_000)]), (leaver, [acquire(1, b"c")])]
    )
    table.begin_term(Term(2, Limits(), failover_grace_ms=4_000, token_floor=1 << 50), T0 + 4 * MS)
    new = TableLink(2, 7, b"client03")
    table.apply(T0 + 5 * MS, [(new, [CONNECT_COMMAND, acquire(1, b"b", lease_ms=1_000)])])
    return table


def sharing_table() -> PythonTable:
    """Return a table of version 2, with shared tickets, a waiting reader and a pending key."""
    table = PythonTable(1)
    table.begin_term(Term(1, Limits(), table_version=2), T0)
    link = TableLink(1, 7, b"client01", label="é".encode(), prefix=b"k")
    operand = pack(">II", FOREVER, 9_000)
    sharers = [
        (ACQUIRE_LIMITED, number.to_bytes(8, "big"), operand, pack(">H", limit) + b"k")
        for number, limit in ((2, 3), (3, 0xFFFF), (6, 0xFFFF))
    ]
    table.apply(T0, [(link, [CONNECT_COMMAND, acquire(1, b"k"), *sharers])])
    with patch.object(grants, "GRANTS_PER_STEP", 2):
        table.apply(T0 + 9_000 * MS, [(link, [acquire(7, b"k", b"kk")])])
    return table


IMAGES = [dump(full_table()), dump(sharing_table())]


def with_one_bit_flipped(image: bytes) -> Iterator[bytes]:
    for at, byte in enumerate(image):
        for bit in range(8):
            yield image[:at] + bytes((byte ^ 1 << bit,)) + image[at + 1 :]
