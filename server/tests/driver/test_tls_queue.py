"""Tests the queue of new TLS connections. `programs/tls/test_tls_crowd.py` tests its order."""

import asyncio
import socket
import ssl
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import pytest
from ticketing_server.driver.clients import tls_queue
from ticketing_server.driver.clients.tls_queue import TlsQueue, Turn, begun_per_turn
from ticketing_server.testing import make_certificates


def queued(stack: ExitStack, queue: TlsQueue, size: int) -> list[tuple[socket.socket, Turn]]:
    """Add connections, and return each one's peer and turn."""
    pairs = [[stack.enter_context(end) for end in socket.socketpair()] for _ in range(size)]
    return [(peer, queue.add(accepted)) for peer, accepted in pairs]


def test_each_iteration_begins_its_share_and_a_silent_peer_takes_none() -> None:
    async def body(stack: ExitStack) -> None:
        (_, silent), *talking = queued(stack, TlsQueue(asyncio.get_running_loop(), 3), 8)
        for peer, _ in talking:
            peer.send(b"hello")
        seen = set()
        for _ in range(10):
            await asyncio.sleep(0)
            seen.add(sum(turn.done() for _, turn in talking))
        assert seen == {0, 3, 6, 7}
        assert not silent.done()

    with ExitStack() as stack:
        asyncio.run(body(stack))


def test_a_silent_peer_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tls_queue, "TIMEOUT_S", 0.001)

    async def body(stack: ExitStack) -> None:
        queue = TlsQueue(asyncio.get_running_loop(), 1)
        for _ in range(2):
            (_, evicted), (_, turn) = queued(stack, queue, 2)
            evicted.cancel()
            with pytest.raises(TimeoutError, match="no handshake after"):
                await asyncio.wait_for(turn, 60)

    with ExitStack() as stack:
        asyncio.run(body(stack))


def test_a_peer_that_waits_for_the_server_does_not_time_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tls_queue, "TIMEOUT_S", 0.001)
    monkeypatch.setattr(TlsQueue, "_begin_newest", lambda _: None)

    async def body(stack: ExitStack) -> None:
        (peer, waiting), (_, silent) = queued(stack, TlsQueue(asyncio.get_running_loop(), 1), 2)
        peer.send(b"hello")
        await asyncio.wait([silent], timeout=60)
        assert isinstance(silent.exception(), TimeoutError)
        assert not waiting.done()
        peer.close()
        with pytest.raises(ConnectionResetError):
            await asyncio.wait_for(waiting, 60)

    with ExitStack() as stack:
        asyncio.run(body(stack))


@pytest.mark.parametrize(("cost_ns", "share"), [(0, 64), (1_000_000, 10), (50_000_000, 1)])
def test_the_share_depends_on_what_a_signature_costs(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cost_ns: int, share: int
) -> None:
    files, tls = make_certificates(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.server_cert, files.server_key)
    hellos: list[str | None] = []
    tls.sni_callback = lambda _, name, __: hellos.append(name)
    monkeypatch.setattr("time.thread_time_ns", count(0, cost_ns).__next__)
    assert begun_per_turn(tls) == share
    assert hellos
