"""Tests that a clean stop keeps the waiters' places, as a crash does."""

import signal
import struct
from contextlib import ExitStack
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import SIGN_OF_LIFE, PlainClient
from tests.programs.durable_servers import answer, durable
from tests.programs.flood import HOUR_MS, acquire
from tests.programs.servers import Cluster, Server, gauge
from tests.programs.system_faults import SystemFaults

PATIENT = {"failover_grace": "10m", "reattach_grace": "1h"}
HOLDER, FIRST, SECOND = 1 << 40, 2 << 40, 3 << 40
GRANTED = bytes([c.REPLY_GRANTED])


def connect(server: Server, client_id: int, stack: ExitStack) -> PlainClient:
    client = PlainClient(server.address, client_id=client_id)
    return stack.enter_context(client)


def line_up(server: Server, stack: ExitStack) -> tuple[int, list[PlainClient]]:
    """Give the key a holder and two waiters. Return the token and the connections."""
    holder, *waiters = clients = [connect(server, it, stack) for it in (HOLDER, FIRST, SECOND)]
    token = holder.hold(b"key", lease_ms=HOUR_MS)
    for waiter in waiters:
        assert waiter.execute([acquire(1, b"key")]) == b""
    return token, clients


def last_replies(client: PlainClient) -> list[int]:
    """Read until the server has ended the connection, and return the replies' ops."""
    with client:
        return [it[0] for it in iter(client.read_frame, (0, b"")) if it != SIGN_OF_LIFE]


def release(server: Server, token: int, stack: ExitStack) -> None:
    holder = connect(server, HOLDER, stack)
    holder.send(c.OP_RELEASE, struct.pack("!QQ", 2, token) + b"key")
    assert holder.read_frame()[0] == c.REPLY_RELEASED


def expect_order(server: Server, token: int, stack: ExitStack) -> None:
    """Let the waiters come back in reverse order, after the holder has released."""
    release(server, token, stack)
    assert connect(server, SECOND, stack).execute([acquire(1, b"key")]) == b""
    assert answer(server, b"key") == c.REPLY_TIMED_OUT
    assert connect(server, FIRST, stack).execute([acquire(1, b"key")]) == GRANTED


def stop(server: Server, clients: list[PlainClient]) -> None:
    server.send_signal(signal.SIGTERM)
    for client in clients:
        assert last_replies(client) == [c.REPLY_LEADER]
    assert server.wait() == 0


def test_nobody_overtakes_a_waiter_after_a_restart(
    program: list[str], tmp_path: Path, stack: ExitStack
) -> None:
    """REQ-LEAD-QUEUE"""
    with durable(program, tmp_path, **PATIENT) as server:
        token, clients = line_up(server, stack)
        stop(server, clients)
        server.start()
        expect_order(server, token, stack)
        stack.close()


@pytest.mark.slow
def test_nobody_overtakes_a_waiter_after_a_whole_cluster_has_stopped(
    program: list[str], tmp_path: Path, stack: ExitStack
) -> None:
    with Cluster(program, tmp_path, **PATIENT) as cluster:
        cluster.launch(0, 1, 2)
        token, clients = line_up(cluster.leading(), stack)
        for node in cluster.nodes:
            node.send_signal(signal.SIGTERM)
        for client in clients:
            assert last_replies(client) == [c.REPLY_LEADER]
        assert [node.wait() for node in cluster.nodes] == [0, 0, 0]
        cluster.launch(0, 1, 2)
        expect_order(cluster.leading(), token, stack)


def test_a_waiter_that_left_before_the_stop_delays_nobody(
    program: list[str], tmp_path: Path, stack: ExitStack
) -> None:
    with durable(program, tmp_path, **PATIENT) as server:
        token, (holder, first, second) = line_up(server, stack)
        first.close()
        eventually(lambda: gauge(server, "connections") == 2, "the server notices")
        stop(server, [holder, second])
        server.start()
        release(server, token, stack)
        assert connect(server, SECOND, stack).execute([acquire(1, b"key")]) == GRANTED
        stack.close()


def test_a_release_that_is_being_written_is_answered_and_so_is_its_waiter(
    program: list[str], tmp_path: Path, stack: ExitStack
) -> None:
    server = durable(program, tmp_path / "data")
    faults = SystemFaults(tmp_path / "faults", server)
    with server:
        token, (holder, first, second) = line_up(server, stack)
        faults.delay_syncs(3_600)
        holder.send(c.OP_RELEASE, struct.pack("!QQ", 2, token) + b"key")
        holder.ping()
        server.send_signal(signal.SIGTERM)
        eventually(lambda: gauge(server, "draining"), "the server drains")
        faults.delay_syncs(0)
        assert last_replies(holder) == [c.REPLY_RELEASED, c.REPLY_LEADER]
        assert last_replies(first) == [c.REPLY_GRANTED, c.REPLY_LEADER]
        assert last_replies(second) == [c.REPLY_LEADER]
        assert server.wait() == 0
