"""Tests that the default log names a client that disconnects while it holds tickets."""

import re
import socket
import struct
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.flood import acquire, release, share
from tests.programs.relayed import Relayed
from tests.programs.servers import Server, gauge, running_cluster

EVENT = " info holder_disconnected "
HOLDER = 7_777


def connect(server: Server, client_id: int = HOLDER) -> PlainClient:
    return PlainClient(server.address, label="payouts;go/1", client_id=client_id)


def reset(client: PlainClient) -> None:
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()


def naming(client: PlainClient) -> set[str]:
    return {"label=payouts;go/1", "peer={}:{}".format(*client.socket.getsockname())}


def whole_log(server: Server) -> list[str]:
    assert server.terminate() == 0
    return server.logged(EVENT).splitlines()


@pytest.mark.slow
def test_the_earlier_logs_name_a_holder_that_died_before_a_change_of_leader(
    program: list[str],
) -> None:
    with running_cluster(program) as cluster:
        first = cluster.leading()
        followers = [node for node in cluster.nodes if node is not first]
        with connect(first) as holder:
            holder.hold(b"account/7", lease_ms=round(5_000 * TIME_SCALE))
            expected = naming(holder) | {"reason=eof", "tickets=1"}
            eventually(lambda: gauge(followers[0], "tickets") == 1, "a follower has the ticket")
            # A visit to a follower is no news, although that node knows of the ticket.
            connect(followers[0]).close()
        first.logs(EVENT)
        first.kill()
        eventually(lambda: any(it.logged("lease_over") for it in followers), "the lease ends")
        (client_id,) = re.findall(
            r"client_id=\d+", "".join(it.logged("lease_over") for it in followers)
        )
        assert expected < set(first.logged(client_id).split())
        assert not any(map(whole_log, followers))


@pytest.mark.parametrize("end", [PlainClient.close, reset], ids=["closed", "reset"])
def test_only_a_client_with_tickets_left_is_logged(
    program: list[str], mode: dict[str, str], end
) -> None:
    with Server(program, **mode) as server:
        with connect(server, 1) as tidy:
            # This client doesn't wait for the answer to its release.
            tidy.socket.sendall(release(9, tidy.hold(b"a"), b"a"))
            end(tidy)
        with connect(server) as holder:
            holder.execute([acquire(1, b"a"), acquire(2, b"b", b"c"), share(3, b"d")])
            expected = naming(holder) | {f"client_id={HOLDER}", "reason=eof", "tickets=3"}
            with connect(server, 2) as waiter:
                waiter.execute([acquire(1, b"b")])
            end(holder)
        server.logs(EVENT)
        (line,) = whole_log(server)
    assert expected < set(line.split())


def test_a_ticket_counts_for_the_client_that_renewed_it_last(program: list[str]) -> None:
    with Server(program) as server:
        with connect(server) as heir, connect(server, 1) as first:
            token = first.hold(b"key")
            heir.send(c.OP_EXTEND, struct.pack("!QQI", 1, token, 60_000) + b"key")
            assert heir.read_frame()[0] == c.REPLY_EXTENDED
        (line,) = whole_log(server)
    assert {f"client_id={HOLDER}", "tickets=1"} < set(line.split())


def test_a_shutdown_logs_its_holders_within_the_rate_limit(
    program: list[str], mode: dict[str, str], stack: ExitStack
) -> None:
    with Server(program, keepalive="1h", **mode) as server:
        for number in range(1, 101):
            stack.enter_context(connect(server, number)).hold(b"key-%d" % number)
        lines = whole_log(server)
    assert 20 <= len(lines) < 100
    assert all({"reason=drained", "tickets=1"} < set(line.split()) for line in lines)


@pytest.mark.slow
def test_twenty_holders_a_second_are_all_logged(program: list[str]) -> None:
    with Server(program) as server:
        for number in range(1, 51):
            with connect(server, number) as holder:
                holder.hold(b"key-%d" % number)
            time.sleep(1 / 20)
        assert len(whole_log(server)) == 50


@pytest.mark.slow
def test_a_leader_that_steps_down_logs_its_holders(program: list[str]) -> None:
    with running_cluster(program) as cluster, connect(leader := cluster.leading()) as holder:
        holder.hold(b"key")
        for node in cluster.nodes:
            if node is not leader:
                node.kill()
        assert naming(holder) | {"reason=leader_changed"} < set(leader.logs(EVENT).split())


@pytest.mark.slow
def test_the_leader_logs_a_relayed_holder_with_its_own_address(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    nodes = Relayed(program, stack, tmp_path)
    with nodes.connect("payouts;go/1") as holder:
        holder.hold(b"key")
        expected = naming(holder)
    assert expected < set(nodes.leader.logs(EVENT).split())
    assert not whole_log(nodes.follower)
