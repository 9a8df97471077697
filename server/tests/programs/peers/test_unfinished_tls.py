"""Tests that a slow TLS handshake between nodes isn't blamed on their certificates."""

import socket
import ssl
from contextlib import ExitStack
from pathlib import Path

import pytest
from ticketing_server.testing import make_certificates

from tests.programs.hand_made_peer import NodeWithPeer

pytestmark = pytest.mark.slow_in_python


def client_hello() -> bytes:
    sent = ssl.MemoryBIO()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
    return sent.read()


@pytest.mark.parametrize(
    ("peer_gives_up", "text"),
    [
        (True, "the peer hung up; its log says whether it timed out"),
        pytest.param(False, "the TLS handshake timed out", marks=pytest.mark.slow),
    ],
)
def test_either_end_may_time_out(
    program: list[str], peer_gives_up: bool, text: str, stack: ExitStack, tmp_path: Path
) -> None:
    made, rig = make_certificates(tmp_path), NodeWithPeer(program, stack, tmp_path, 2)
    files = {"cert": made.server_cert, "key": made.server_key, "ca": made.ca}
    rig.node.arguments = [f"--peer-tls-{name}={path}" for name, path in files.items()]
    rig.node.start()
    hello, peer = client_hello(), rig.connect()
    peer.sendall(hello)
    if peer_gives_up:
        peer.shutdown(socket.SHUT_WR)
    line = rig.node.logs(" warning peer_refused .*reason=tls")
    assert text in line
    assert "authority" not in line
