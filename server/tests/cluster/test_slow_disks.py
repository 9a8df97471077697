"""Tests that a slow disk makes a server slow, but doesn't stop it."""

from __future__ import annotations

import pytest

from tests.cluster.node_network import MS, SECOND, Host, Network, founded
from tests.dispatcher.dispatcher_driver import Peered

STEP_NS = 50 * MS


class Disks:
    """Runs a network in which each sync takes as long as `sync_ns` says for its slot."""

    def __init__(self, network: Network, *sync_ms: int) -> None:
        self.network = network
        self.sync_ns = [ms * MS for ms in sync_ms]
        self._syncing: dict[int, tuple[int, int]] = {}
        """For each slot, when its current sync ends and how many writes it covers."""
        for host in network.hosts:
            host.syncs = not self.sync_ns[host.slot]

    def run(self, duration_ns: int) -> None:
        network = self.network
        for _ in range(duration_ns // STEP_NS):
            for host in network.hosts:
                if host.slot not in network.down:
                    self._write(host)
            network.run(STEP_NS)

    def _write(self, host: Host) -> None:
        now_ns, syncing = self.network.now, self._syncing
        if host.slot in syncing and syncing[host.slot][0] <= now_ns:
            host.sync(syncing.pop(host.slot)[1])
        if host.unsynced and host.slot not in syncing:
            syncing[host.slot] = (now_ns + self.sync_ns[host.slot], len(host.unsynced))

    def grants(self, host: Host, peered: Peered, number: int, within_ns: int) -> bool:
        """Return whether a request for a new key is granted in time."""
        key = b"key %d" % number
        host.request(peered, "acquire", request_id=number, wait_ms=0, lease_ms=600_000, key=key)
        for _ in range(within_ns // STEP_NS):
            self.run(STEP_NS)
            if frames := peered.take():
                return [name for name, _ in frames] == ["granted"]
        return False

    def elects(self, within_ns: int) -> bool:
        """Return whether some running node commits an entry of its own as leader in time."""
        for _ in range(within_ns // STEP_NS):
            self.run(STEP_NS)
            for host in self.network.hosts:
                raft = host.node.raft
                is_leader = raft.role == "leader" and host.slot not in self.network.down
                if is_leader and raft.log.term(raft.commit) == raft.term:
                    return True
        return False


@pytest.mark.parametrize(
    ("size", "sync_ms"), [(1, 1_100), (1, 2_000), (1, 6_000), (3, 900), (3, 2_000), (5, 2_000)]
)
def test_requests_are_served_and_the_leader_stays(size: int, sync_ms: int) -> None:
    network = founded(size)
    host = network.leader()
    term = host.node.raft.term
    peered, _ = host.welcome()
    network.settle()
    disks = Disks(network, *[sync_ms] * size)
    for number in range(1, 9):
        assert disks.grants(host, peered, number, (2 * sync_ms + 200) * MS), number
        disks.run(number * 500 * MS)
    assert host.node.raft.term == term


@pytest.mark.parametrize("sync_ms", [(600,) * 3, (2_000,) * 3, (2_000,) * 5])
def test_a_cluster_is_founded_on_slow_disks(sync_ms: tuple[int, ...]) -> None:
    network = Network(len(sync_ms))
    disks = Disks(network, *sync_ms)
    network.connect()
    assert disks.elects(20 * SECOND)


@pytest.mark.parametrize("sync_ms", [(600, 600), (2_000, 2_000), (0, 2_000), (2_000, 0)])
def test_a_dead_leader_is_replaced_on_slow_disks(sync_ms: tuple[int, int]) -> None:
    network = founded()
    leader = network.leader()
    term = leader.node.raft.term
    disks = Disks(network, *sync_ms[: leader.slot], 0, *sync_ms[leader.slot :])
    network.crash(leader)
    assert disks.elects(12 * SECOND)
    assert network.leader().node.raft.term == term + 1


def test_a_node_does_not_compete_with_a_candidate_that_is_still_saving_its_vote() -> None:
    """Four nodes have room for two candidates, which can split the vote again and again."""
    network = founded(5)
    leader = network.leader()
    peered, _ = leader.welcome()
    disks = Disks(network, *[1_100] * 5)
    assert disks.grants(leader, peered, 1, 5 * SECOND)
    disks.run(2 * SECOND)
    term = leader.node.raft.term
    network.crash(leader)
    disks.run(1_400 * MS)
    assert sum(host.node.raft.term > term for host in network.hosts) == 1
    assert disks.elects(8 * SECOND)


@pytest.mark.parametrize(("others_ms", "within_s"), [(0, 3), (2_000, 20)])
def test_a_leader_whose_disk_lags_far_behind_makes_way(others_ms: int, within_s: int) -> None:
    network = founded()
    host = network.leader()
    peered, _ = host.welcome()
    network.settle()
    disks = Disks(network, *(600_000 if other is host else others_ms for other in network.hosts))
    assert disks.grants(host, peered, 1, 3 * SECOND)
    disks.run(within_s * SECOND)
    assert network.leader() is not host


def test_a_leader_steps_down_if_all_disks_hang_so_that_leases_stand_still() -> None:
    network = founded()
    host = network.leader()
    disks = Disks(network, *[600_000] * 3)
    host.welcome()
    disks.run(14 * SECOND)
    assert host.node.raft.role == "leader"
    disks.run(2 * SECOND)
    assert host.node.raft.role == "follower"


def test_leadership_is_transferred_on_slow_disks() -> None:
    network = founded()
    host = network.leader()
    target = host.followers()[0]
    peered, _ = host.welcome()
    disks = Disks(network, *[2_000] * 3)
    for number in range(1, 10):
        assert disks.grants(host, peered, number, 5 * SECOND)
    host.request(peered, "acquire", request_id=10, wait_ms=0, lease_ms=1_000, key=b"last")
    assert host.node.transfer(target.slot, network.now)
    disks.run(10 * SECOND)
    assert network.leader() is target


@pytest.mark.parametrize("sync_ms", [0, 2_000])
def test_a_client_hears_from_a_leader_that_cannot_read_its_ping(sync_ms: int) -> None:
    """Waiters get no reply, and the ping is stuck behind them."""
    network = founded()
    host = network.leader()
    peered, welcome = host.welcome()
    network.settle()
    disks = Disks(network, *[sync_ms] * 3)
    assert disks.grants(host, peered, 1, 5 * SECOND)
    waiter = {"wait_ms": 600_000, "lease_ms": 1_000, "key": b"key 1"}
    for number in range(2, 2_000):
        host.request(peered, "acquire", request_id=number, **waiter)
    for _ in range(2):
        disks.run(welcome["keepalive_s"] * SECOND + STEP_NS)
        frames = peered.take()
        assert bool(frames) == bool(sync_ms)
        assert all(frame == ("dropped", {"token": 0, "reason": 1}) for frame in frames)
