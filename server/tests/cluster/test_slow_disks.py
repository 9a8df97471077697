"""Tests that a slow disk makes a server slow, but doesn't stop it."""

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_sim.program import Program

from tests.cluster.node_network import MS, SECOND, Network, founded
from tests.cluster.slow_disks import STEP_NS, SlowDisks


@pytest.mark.parametrize(
    ("size", "sync_ms"), [(1, 1_100), (1, 2_000), (1, 6_000), (3, 900), (3, 2_000), (5, 2_000)]
)
def test_requests_are_served_and_the_leader_stays(
    node_kind: Program, size: int, sync_ms: int
) -> None:
    network = founded(node_kind, size)
    host = network.leader()
    term = host.node.raft.term
    peered, _ = host.welcome()
    network.settle()
    disks = SlowDisks(network, *[sync_ms] * size)
    for number in range(1, 9):
        assert disks.grants(host, peered, number, (2 * sync_ms + 200) * MS), number
        disks.run(number * 500 * MS)
    assert host.node.raft.term == term


@pytest.mark.parametrize("sync_ms", [(600,) * 3, (2_000,) * 3, (2_000,) * 5])
def test_a_cluster_is_founded_on_slow_disks(node_kind: Program, sync_ms: tuple[int, ...]) -> None:
    network = Network(node_kind, len(sync_ms))
    disks = SlowDisks(network, *sync_ms)
    network.connect()
    assert disks.elects(20 * SECOND)


@pytest.mark.parametrize("sync_ms", [(600, 600), (2_000, 2_000), (0, 2_000), (2_000, 0)])
def test_a_dead_leader_is_replaced_on_slow_disks(
    node_kind: Program, sync_ms: tuple[int, int]
) -> None:
    """Votes wait for a sync that outlasts the election timeout, but one term must be enough."""
    network = founded(node_kind)
    leader = network.leader()
    term = leader.node.raft.term
    disks = SlowDisks(network, *sync_ms[: leader.slot], 0, *sync_ms[leader.slot :])
    network.crash(leader)
    assert disks.elects(12 * SECOND)
    assert network.leader().node.raft.term == term + 1


def test_a_node_does_not_compete_with_a_candidate_that_is_still_saving_its_vote(
    node_kind: Program,
) -> None:
    """Four nodes have room for two candidates, which can split the vote again and again."""
    network = founded(node_kind, size=5)
    leader = network.leader()
    peered, _ = leader.welcome()
    disks = SlowDisks(network, *[1_100] * 5)
    assert disks.grants(leader, peered, request_id=1, within_ns=5 * SECOND)
    disks.run(2 * SECOND)
    term = leader.node.raft.term
    network.crash(leader)
    disks.run(1_400 * MS)
    assert sum(host.node.raft.term > term for host in network.hosts) == 1
    assert disks.elects(8 * SECOND)


@pytest.mark.parametrize(("others_ms", "within_s"), [(0, 3), (2_000, 20)])
def test_a_leader_whose_disk_lags_far_behind_steps_down(
    node_kind: Program, others_ms: int, within_s: int
) -> None:
    network = founded(node_kind)
    host = network.leader()
    peered, _ = host.welcome()
    network.settle()
    disks = SlowDisks(
        network, *(600_000 if other is host else others_ms for other in network.hosts)
    )
    assert disks.grants(host, peered, request_id=1, within_ns=3 * SECOND)
    disks.run(within_s * SECOND)
    assert network.leader() is not host


def test_a_leader_steps_down_if_all_disks_hang_so_that_leases_stand_still(
    node_kind: Program,
) -> None:
    network = founded(node_kind)
    host = network.leader()
    disks = SlowDisks(network, *[600_000] * 3)
    host.welcome()
    disks.run(14 * SECOND)
    assert host.node.raft.role == "leader"
    disks.run(2 * SECOND)
    assert host.node.raft.role == "follower"


def test_leadership_is_transferred_on_slow_disks(node_kind: Program) -> None:
    network = founded(node_kind)
    host = network.leader()
    target = host.followers()[0]
    peered, _ = host.welcome()
    disks = SlowDisks(network, *[2_000] * 3)
    for number in range(1, 10):
        assert disks.grants(host, peered, number, 5 * SECOND)
    host.request(peered, "acquire", request_id=10, wait_ms=0, lease_ms=1_000, key=b"last")
    assert host.node.transfer(target.slot, network.now)
    disks.run(10 * SECOND)
    assert network.leader() is target


@pytest.mark.parametrize("sync_ms", [0, 2_000])
def test_a_client_hears_from_a_leader_that_cannot_read_its_ping(
    node_kind: Program, sync_ms: int
) -> None:
    """Waiters get no reply, and the ping is stuck behind them."""
    network = founded(node_kind)
    host = network.leader()
    peered, welcome = host.welcome()
    network.settle()
    disks = SlowDisks(network, *[sync_ms] * 3)
    assert disks.grants(host, peered, request_id=1, within_ns=5 * SECOND)
    waiter = {"wait_ms": 600_000, "lease_ms": 1_000, "key": b"key 1"}
    for number in range(2, 2_000):
        host.request(peered, "acquire", request_id=number, **waiter)
    for _ in range(2):
        disks.run(welcome["keepalive_s"] * SECOND + STEP_NS)
        frames = peered.take()
        assert bool(frames) == bool(sync_ms)
        assert all(
            frame == ("dropped", {"token": 0, "reason": c.DROP_LEASE_OVER}) for frame in frames
        )
