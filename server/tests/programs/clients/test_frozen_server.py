"""Tests that neither server blames its clients for a time in which it was stopped."""

from __future__ import annotations

import hmac
import os
import signal
import socket
import ssl
import struct
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.wire import KEEP_ALIVE
from ticketing_server.testing import ServerProcess, make_certificates

pytestmark = pytest.mark.slow

WAIT_S = 60 * float(os.environ.get("TEST_TIME_SCALE", "1"))
CROWD = 300
STOP_S = 11
"""Longer than the timeouts for silence, for a hello, for a TLS handshake and for HTTP."""


def read(peer: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size and (more := peer.recv(size - len(data))):
        data += more
    return data


def frame(peer: socket.socket) -> bytes:
    head = read(peer, 3)
    return head + read(peer, int.from_bytes(head[1:], "big"))


def hello(peer: socket.socket, client: int) -> bytes:
    """Read the greeting, and return the hello that answers it."""
    head, label = struct.pack("!BQI16s", c.PROTOCOL_VERSION, client, 1, bytes(16)), b"test"
    covered = c.MAC_CONTEXT_CLIENT + read(peer, c.GREETING_BYTES) + head + label
    body = head + hmac.digest(b"", covered, "sha256") + label
    return struct.pack("!BH", c.OP_HELLO, len(body)) + body


@pytest.mark.parametrize(
    ("kind", "has_tls"),
    [
        *((kind, has_tls) for kind in ("asyncio", "uvloop", "ticketingd") for has_tls in (0, 1)),
        ("durable", 0),
    ],
)
def test_only_the_silent_client_is_closed(
    kind: str, has_tls: int, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    """REQ-SILENCE-CLOSE, REQ-HELLO-TIMEOUT"""
    files = make_certificates(tmp_path)
    trust = ssl.create_default_context(cafile=files.ca)
    # With the system's groups, the first answer might be a HelloRetryRequest.
    trust.set_ecdh_curve("prime256v1")
    settings = {"keepalive": "3s"}
    if has_tls:
        settings |= {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
    if kind != "ticketingd":
        settings |= {"data_dir": str(tmp_path / "data")} if kind == "durable" else {"loop": kind}

    def connect(*, is_secured: bool = bool(has_tls)) -> socket.socket:
        peer = stack.enter_context(socket.create_connection(server.address, WAIT_S))
        if is_secured:
            return stack.enter_context(trust.wrap_socket(peer, server_hostname="localhost"))
        return peer

    def begin_tls() -> tuple[socket.socket, ssl.SSLObject, ssl.MemoryBIO, ssl.MemoryBIO]:
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = trust.wrap_bio(incoming, outgoing, server_hostname="localhost")
        with suppress(ssl.SSLWantReadError):
            tls.do_handshake()
        return connect(is_secured=False), tls, incoming, outgoing

    def exchange(
        peer: socket.socket, tls: ssl.SSLObject, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO
    ) -> bytes:
        """Take a handshake one step further, and return the greeting once it has arrived."""
        if outgoing.pending:
            peer.sendall(outgoing.read())
        while not outgoing.pending:
            data = peer.recv(65_536)
            assert data, "the server closed a TLS handshake"
            incoming.write(data)
            with suppress(ssl.SSLWantReadError):
                return tls.read()
        return b""

    with closing(ServerProcess(**settings)) as server, ExitStack() as stack:
        if kind == "ticketingd":
            server.program = [request.getfixturevalue("program")]
        server.start()
        crowd = []
        for client in range(1, CROWD + 2):
            crowd.append(connect())
            crowd[-1].sendall(hello(crowd[-1], client))
            assert frame(crowd[-1])[0] == c.REPLY_WELCOME
            # On a slow machine, the first clients would be silent for too long.
            for peer in crowd if client % 50 == 1 else ():
                peer.sendall(KEEP_ALIVE)
                assert frame(peer) == KEEP_ALIVE
        silent = crowd.pop()
        host, _, port = server.http_url.removeprefix("http://").rpartition(":")
        visitor = stack.enter_context(socket.create_connection((host, int(port)), WAIT_S))
        # These answers prove that the server has accepted the connections before them.
        server.get("/healthz", WAIT_S)
        handshakes = [begin_tls() for _ in range(2 * has_tls)]
        for handshake in handshakes[1:]:
            exchange(*handshake)
        greeted = connect()
        late_hello = hello(greeted, CROWD + 2)

        server.send_signal(signal.SIGSTOP)
        os.waitpid(server.pid, os.WUNTRACED)
        greeted.sendall(late_hello)
        visitor.sendall(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
        for peer, _, _, outgoing in handshakes:
            peer.sendall(outgoing.read())
        for peer in crowd:
            peer.sendall(KEEP_ALIVE)
        time.sleep(STOP_S)
        server.send_signal(signal.SIGCONT)

        for handshake in handshakes:
            assert (exchange(*handshake) or exchange(*handshake)).startswith(c.GREETING_MAGIC)
        assert frame(greeted)[0] == c.REPLY_WELCOME
        assert read(visitor, 12) == b"HTTP/1.1 200"
        assert [frame(peer) for peer in crowd] == [KEEP_ALIVE] * CROWD
        for peer in crowd:
            peer.sendall(KEEP_ALIVE)
        assert [frame(peer) for peer in crowd] == [KEEP_ALIVE] * CROWD
        assert b"nothing received for 9 s" in frame(silent)
