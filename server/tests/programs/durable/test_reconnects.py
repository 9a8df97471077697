"""Tests what a client gets when it reconnects while the server's commits are slow."""

from pathlib import Path

import pytest
from ticketing_conformance.frame_socket import frame
from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.durable_servers import durable
from tests.programs.flood import acquire
from tests.programs.system_faults import SystemFaults

pytestmark = pytest.mark.slow


def test_a_server_with_room_reads_a_new_connection_at_once(
    program: list[str], tmp_path: Path
) -> None:
    """A renewal that waited for the old connection's commands would take one more commit."""
    server = durable(program, tmp_path / "data")
    faults = SystemFaults(tmp_path / "faults", server)
    with server, PlainClient(server.address) as first:
        first.hold(b"held")
        faults.delay_syncs(10 * WAIT_S)
        try:
            with PlainClient(server.address, hello=False) as second:
                assert second.say_hello("", "test", client_id=1, number=2)[0] == c.REPLY_WELCOME
                second.socket.sendall(acquire(2, b"new") + frame(c.OP_PING, bytes(8)))
                assert second.read_frame() == (c.REPLY_PING, bytes(8))
        finally:
            faults.delay_syncs(0)
