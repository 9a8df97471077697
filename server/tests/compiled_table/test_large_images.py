"""Tests loading a large snapshot image into the compiled lock table."""

import time
from struct import pack
from threading import Thread

import pytest
from ticketing_server.protocol import wire
from ticketing_server.protocol.limits import Limits
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.link import TableLink

from tests.compiled_table.table_traffic import frame

pytest.importorskip("ticketing_engine", reason="the package ticketing-engine isn't installed")

TICKETS = 50_000


def test_other_threads_go_on_while_an_image_is_read() -> None:
    """A follower must keep answering its leader while another thread loads a snapshot."""
    table = CompiledTable(1)
    table.configure(Limits(), 0)
    inbox = table.inbox()
    inbox.connect(TableLink(0, 1, b"a client"))
    operand = pack(">II", 0, 60_000)
    inbox.feed(1, b"".join(frame(wire.ACQUIRE, n, operand, b"%d" % n) for n in range(TICKETS)))
    inbox.turn(0)
    image = b"".join(table.pieces())
    steps: list[str] = []

    def read() -> None:
        steps.append("begun")
        assert CompiledTable.load(image).counts().tickets == TICKETS
        steps.append("done")

    reader = Thread(target=read)
    reader.start()
    turns = 0
    while steps != ["begun", "done"] and reader.is_alive():
        turns += steps == ["begun"]
        time.sleep(0.001)
    reader.join()
    assert steps == ["begun", "done"]
    assert turns > 2
