"""Tests that neither server blames its clients for a time in which it was stopped."""

import os
import signal
import socket
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.wire import KEEP_ALIVE
from ticketing_server.testing import make_certificates

from tests.plain_client import PlainClient
from tests.programs.marks import only_python
from tests.programs.servers import Server
from tests.programs.tls.stepwise_client import StepwiseClient, trusting

pytestmark = pytest.mark.slow

CROWD = 300
STOP_S = 11
"""Longer than the timeouts for silence, for a hello, for a TLS handshake and for HTTP."""


@pytest.mark.parametrize("kind", ["plain", "tls", "durable"])
def test_only_the_silent_client_is_closed(
    program: list[str], kind: str, stack: ExitStack, tmp_path: Path
) -> None:
    """REQ-SILENCE-CLOSE, REQ-HELLO-TIMEOUT"""
    settings = {"data_dir": str(tmp_path / "data")} if kind == "durable" else {}
    freeze(program, stack, tmp_path, has_tls=kind == "tls", **settings)


@only_python("ticketingd has one event loop.")
@pytest.mark.parametrize("has_tls", [False, True])
def test_only_the_silent_client_is_closed_on_asyncios_loop(
    program: list[str], has_tls: bool, stack: ExitStack, tmp_path: Path
) -> None:
    freeze(program, stack, tmp_path, has_tls=has_tls, loop="asyncio")


def answers_keep_alive(clients: list[PlainClient]) -> bool:
    return all(client.read(len(KEEP_ALIVE)) == KEEP_ALIVE for client in clients)


def keep_alive(clients: list[PlainClient]) -> None:
    for client in clients:
        client.socket.sendall(KEEP_ALIVE)


def freeze(
    program: list[str], stack: ExitStack, folder: Path, *, has_tls: bool, **settings: str
) -> None:
    files = make_certificates(folder)
    trust = trusting(files.ca) if has_tls else None
    if has_tls:
        settings |= {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
    server = stack.enter_context(Server(program, keepalive="3s", **settings))
    crowd = []
    for number in range(1, CROWD + 2):
        crowd.append(stack.enter_context(PlainClient(server.address, tls=trust, client_id=number)))
        if number % 50 == 1:  # On a slow machine, the first clients would be silent for too long.
            keep_alive(crowd)
            assert answers_keep_alive(crowd)
    silent = crowd.pop()
    visitor = stack.enter_context(
        socket.create_connection(server.address_of("http-listen"), WAIT_S)
    )
    # These answers prove that the server has accepted the connections before them.
    server.get("/healthz", WAIT_S)
    handshakes = [
        stack.enter_context(closing(StepwiseClient(server.address, trust)))
        for _ in range(2 * has_tls)
    ]
    for handshake in handshakes[1:]:
        handshake.send()
        handshake.receive()
    greeted = stack.enter_context(PlainClient(server.address, tls=trust, hello=False))

    server.send_signal(signal.SIGSTOP)
    os.waitpid(server.pid, os.WUNTRACED)
    greeted.send_hello("", "test", CROWD + 2)
    visitor.sendall(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
    for handshake in handshakes:
        handshake.send()
    keep_alive(crowd)
    time.sleep(STOP_S)
    server.send_signal(signal.SIGCONT)

    for handshake in handshakes:
        assert handshake.greeting().startswith(c.GREETING_MAGIC)
    assert greeted.read_frame()[0] == c.REPLY_WELCOME
    assert visitor.recv(12, socket.MSG_WAITALL) == b"HTTP/1.1 200"
    assert answers_keep_alive(crowd)
    keep_alive(crowd)
    assert answers_keep_alive(crowd)
    assert b"nothing received for 9 s" in silent.read_frame()[1]
