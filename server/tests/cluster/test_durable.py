"""Tests that a durable server behaves like an in-memory one but persists its state."""

from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.messages import HardState
from ticketing_sim.program import Program

from tests.cluster.node_network import FOREVER, MS, SECOND, WALL_MS, Network, granted


def test_a_durable_server_grants_after_the_sync_and_keeps_the_ticket_across_a_restart(
    node_kind: Program,
) -> None:
    """REQ-DURABLE-KEEPS: a server that forgot a reported ticket would grant its key twice."""
    network = Network(node_kind, size=1)
    (host,) = network.hosts
    network.settle()
    network.connect()
    network.settle()
    peered, welcome = host.welcome(client=7)
    assert (welcome["role"], welcome["keepalive_s"], welcome["leader"]) == (
        c.ROLE_STANDALONE,
        5,
        b"",
    )
    assert welcome["fingerprint"] == bytes(32)
    assert peered.greeting[8:10] == bytes((c.MODE_STANDALONE, c.SLOT_STANDALONE))
    host.syncs = False
    host.request(peered, "acquire", request_id=1, wait_ms=0, lease_ms=60_000, key=b"k")
    assert peered.take() == []
    host.syncs = True
    host.turn()
    network.settle()
    token = granted(peered.take())
    assert token >= WALL_MS << 20

    host.begin()
    host.turn()
    network.settle()
    again, _ = host.welcome(client=7, connection=2)
    host.request(again, "acquire", request_id=1, wait_ms=0, lease_ms=60_000, key=b"k")
    network.settle()
    assert granted(again.take()) == token
    host.request(again, "release", request_id=2, token=token, key=b"k")
    network.settle()
    assert [name for name, _ in again.take()] == ["released"]
    other, _ = host.welcome(client=8)
    host.request(other, "acquire", request_id=1, wait_ms=0, lease_ms=1000, key=b"k")
    network.settle()
    assert granted(other.take()) > token


def test_a_durable_server_starts_after_a_torn_first_write_that_kept_only_its_vote(
    node_kind: Program,
) -> None:
    """A node that has voted isn't empty, so it would otherwise never found its cluster of one."""
    network = Network(node_kind, size=1)
    (host,) = network.hosts
    host.disk.hard_state = HardState(term=2, vote=host.node_id)
    host.begin()
    network.connect()
    network.run(SECOND)
    assert network.leader() is host


def test_the_waiter_is_granted_exactly_when_the_lease_ends(node_kind: Program) -> None:
    network = Network(node_kind, size=1)
    (host,) = network.hosts
    network.connect()
    network.run(6 * SECOND)
    holder, _ = host.welcome(client=1)
    waiter, _ = host.welcome(client=2)
    host.request(holder, "acquire", request_id=1, wait_ms=0, lease_ms=2000, key=b"k")
    host.request(waiter, "acquire", request_id=1, wait_ms=FOREVER, lease_ms=2000, key=b"k")
    network.settle()
    granted(holder.take())
    network.run(2 * SECOND - 1 * MS)
    assert waiter.take() == []
    network.run(1 * MS)
    granted(waiter.take())
    assert [name for name, _ in holder.take()] == ["dropped"]


def test_an_idle_table_writes_nothing(node_kind: Program) -> None:
    network = Network(node_kind, size=1)
    (host,) = network.hosts
    network.connect()
    network.run(10 * SECOND)
    saves = host.disk.saves
    network.run(60 * SECOND)
    assert host.disk.saves == saves
