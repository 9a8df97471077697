"""Tests that the Python table finds its oldest ticket without reading the younger ones.

The model tests check the result after every step.
"""

from collections.abc import Iterator
from struct import pack
from typing import Any

import pytest
from ticketing_server.protocol import wire
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.table import PythonTable


class CountedKeys(dict[bytes, Any]):
    read = 0

    def values(self) -> Iterator[Any]:  # type: ignore[override]
        for holder in super().values():
            self.read += 1
            yield holder


@pytest.mark.parametrize(
    ("op", "limit"), [(wire.ACQUIRE, b""), (wire.ACQUIRE_LIMITED, b"\0\2")], ids=["lock", "shared"]
)
def test_one_key_is_read(op: int, limit: bytes) -> None:
    table, link = PythonTable(1), TableLink(0, 1, b"a client")
    for now_ns in range(1, 1000):
        number = pack(">Q", now_ns)
        table.apply(now_ns, [(link, [(op, number, pack(">II", 0, 1000), limit + number)])])
    table.held = held = CountedKeys(table.held)
    assert (table.tickets, table.oldest_began_ns(), held.read) == (999, 1, 1)
