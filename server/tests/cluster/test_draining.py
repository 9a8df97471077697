"""Tests that a draining leader grants nothing to the connections that it has closed."""

import pytest
from ticketing_sim.program import Program

from tests.cluster.node_network import FOREVER, SECOND, Network, founded, granted
from tests.cluster.scripted_host import durable_host
from tests.cluster.workloads import acquire_frame
from tests.dispatcher.dispatcher_driver import Peered


def line_up(network: Network) -> tuple[int, Peered]:
    """Give a key a lease of 2 s and a waiter. Return the token and the waiter."""
    host = network.leader()
    holder, _ = host.welcome(client=1)
    waiter, _ = host.welcome(client=2)
    host.request(holder, "acquire", request_id=1, wait_ms=0, lease_ms=2000, key=b"k")
    host.request(waiter, "acquire", request_id=1, wait_ms=FOREVER, lease_ms=60_000, key=b"k")
    network.settle()
    return granted(holder.take()), waiter


@pytest.mark.parametrize("size", [1, 3])
def test_a_lease_that_ends_during_the_drain_is_handed_on_in_the_next_term(
    node_kind: Program, size: int
) -> None:
    """A grant to the closed connection would block the key for a lease that nobody uses."""
    network = founded(node_kind, size)
    host = network.leader()
    token, waiter = line_up(network)
    host.node.serving.drain(network.now)
    host.turn()
    network.run(5 * SECOND)
    assert [name for name, _ in waiter.take()] == ["leader"]
    assert not host.node.serving.force_release(b"k", token)
    assert host.node.table.next_token == token + 1

    network.crash(host)
    network.start(host)
    network.run(2 * SECOND)
    host = network.leader()
    newcomer, _ = host.welcome(client=3)
    waiter, _ = host.welcome(client=2, connection=2)
    for client in (newcomer, waiter):
        host.request(client, "acquire", request_id=1, wait_ms=FOREVER, lease_ms=60_000, key=b"k")
    network.run(5 * SECOND)
    assert granted(waiter.take()) > token
    assert newcomer.take() == []


def test_a_full_disk_that_gets_space_during_the_drain_causes_no_grant(node_kind: Program) -> None:
    network = founded(node_kind, size=1)
    host = network.leader()
    token, waiter = line_up(network)
    gone, _ = host.welcome(client=3)
    network.settle()
    host.node.disk_full(True, network.now)
    host.node.serving.close(gone.number)
    host.node.serving.drain(network.now)
    host.turn()
    network.run(3 * SECOND)
    assert [name for name, _ in waiter.take()] == ["leader"]
    host.node.disk_full(False, network.now)
    host.turn()
    network.run(SECOND)
    assert host.node.table.next_token == token + 1


def test_a_waiter_keeps_its_place_across_a_drain(node_kind: Program) -> None:
    """REQ-HELDBACK-PLACE: if the drain detached the waiter, a newcomer could overtake it."""
    host = durable_host(node_kind, failover_grace_ms=5_000)
    holder, waiter = host.connect(client=1), host.connect(client=2)
    for client in (holder, waiter):
        host.feed(client, acquire_frame(b"key", wait_ms=FOREVER))
        host.settle()
    token = granted(holder.take())
    host.node.drain(host.now)
    host.settle()
    host.restart()
    assert host.node.force_release(b"key", token)
    host.settle()
    newcomer, waiter = host.connect(client=3), host.connect(client=2)
    for client in (newcomer, waiter):
        host.feed(client, acquire_frame(b"key", wait_ms=FOREVER))
        host.settle()
    assert newcomer.take() == []
    assert granted(waiter.take()) > token
