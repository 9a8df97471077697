"""Tests that a node has enough time to dial a distant peer with TLS."""

import socket
import time
from contextlib import ExitStack
from hashlib import sha256
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.testing import make_certificates

from tests.programs.hand_made_peer import NodeWithPeer
from tests.programs.peers.dialling import NAME, tls_flags
from tests.programs.system_faults import SystemFaults

pytestmark = pytest.mark.slow_in_python

HANDSHAKE_RECORD, SERVER_HELLO, RECORD_HEAD_BYTES = 22, 2, 5
RETRY_RANDOM = sha256(b"HelloRetryRequest").digest()
"""A ServerHello with these bytes asks for another ClientHello."""


def with_tls(rig: NodeWithPeer) -> NodeWithPeer:
    files = make_certificates(rig.data.parent)
    rig.node.arguments = tls_flags(files, files)
    return rig


def read_record(sock: socket.socket) -> bytes:
    sock.settimeout(WAIT_S)
    with sock.makefile("rb") as stream:
        head = stream.read(RECORD_HEAD_BYTES)
        return head + stream.read(int.from_bytes(head[-2:]))


def test_a_node_accepts_its_own_first_key_share(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    rig = with_tls(NodeWithPeer(program, stack, tmp_path, 0))
    rig.listener.listen()
    rig.node.start()
    hello = read_record(stack.enter_context(rig.listener.accept()[0]))
    back = rig.connect()
    back.sendall(hello)
    answer = read_record(back)
    assert (answer[0], answer[RECORD_HEAD_BYTES]) == (HANDSHAKE_RECORD, SERVER_HELLO)
    assert RETRY_RANDOM not in answer


@pytest.mark.slow
@pytest.mark.needs_loopback_range
def test_each_address_has_three_seconds_for_the_handshake(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    rig = with_tls(NodeWithPeer(program, stack, tmp_path, 0, NAME))
    dns = SystemFaults(tmp_path / "faults", rig.node)
    dns.resolve(NAME)
    rig.node.start()
    rig.listener.listen()
    stack.enter_context(socket.create_server(("127.0.0.2", rig.listener.getsockname()[1])))
    begun_s = time.monotonic()
    dns.resolve(NAME, "127.0.0.2", "127.0.0.1")
    stack.enter_context(rig.listener.accept()[0])
    assert time.monotonic() - begun_s > 2.9
    rig.logs("peer_unreachable", "the TLS handshake timed out")


@pytest.mark.slow
def test_a_dead_address_is_not_blamed_on_tls(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    rig = with_tls(NodeWithPeer(program, stack, tmp_path, 0))
    # One connection fills this backlog, and the kernel ignores the others.
    rig.listener.listen(0)
    stack.enter_context(socket.create_connection(rig.listener.getsockname(), WAIT_S))
    rig.node.start()
    assert "no answer" in rig.node.logs(" peer_unreachable .*slot=1")
