"""Tests how a busy node treats keep-alive pings."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_server.driver.clients.client_socket import TURN_NS, ClientSocket
from ticketing_server.driver.clients.listener import Server
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.wire import KEEP_ALIVE
from ticketing_server.serve import Service
from ticketing_server.testing import ServerThread

from tests.plain_client import PlainClient
from tests.programs.flood import acquire


@pytest.fixture
def node(tmp_path: Path) -> Iterator[ServerThread]:
    with ServerThread(data_dir=str(tmp_path)) as started:
        yield started


def overrun_turn(server: Server) -> list[ClientSocket]:
    """Use up a turn's time, as a herd's handshakes do. Return the connections, oldest first."""
    server.turn_ns = server.begin_turn() - 2 * TURN_NS
    server.reads = 1_000
    return list(server.sockets.values())


def test_a_ping_does_not_wait_behind_other_clients(node: ServerThread) -> None:
    def ping(service: Service) -> list[bytes]:
        (accepted,) = overrun_turn(service.server)
        written: list[bytes] = []
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(accepted, "write", written.append)
            accepted.data_received(KEEP_ALIVE)
        return written

    with PlainClient(node.address) as client:
        client.hold(b"key")
        assert node.call(ping) == [KEEP_ALIVE]


def test_a_flood_of_pings_waits_behind_other_clients(node: ServerThread) -> None:
    def flood(service: Service) -> None:
        server = service.server
        flooding, asking = overrun_turn(server)
        sent_bytes = server.dispatcher.sent_bytes
        asking.data_received(acquire(9, b"asked"))
        flooding.data_received(KEEP_ALIVE * 1_000)
        flooding.data_received(KEEP_ALIVE)
        assert server.dispatcher.sent_bytes == sent_bytes
        assert list(server.busy) == [asking, flooding]
        assert not flooding.transport.is_reading()

    with PlainClient(node.address, client_id=666) as flooder, PlainClient(node.address) as client:
        flooder.hold(b"one")
        client.hold(b"two")
        node.call(flood)
        assert client.read_frame()[0] == c.REPLY_GRANTED
        assert flooder.read(1_001 * len(KEEP_ALIVE)) == 1_001 * KEEP_ALIVE
