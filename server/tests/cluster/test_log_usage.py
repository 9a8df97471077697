"""Tests that a node keeps its log within the limit, however late its snapshots are."""

from dataclasses import replace

import pytest
from ticketing_server.cluster.log_usage import FULL, SNAPSHOT_LATE
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_sim.program import Program

from tests.cluster.node_network import MS, SECOND, Host, Network, durable_server, founded, granted
from tests.cluster.workloads import acquire_keys
from tests.programs.marks import only_python

POLICY = SnapshotPolicy(trailing=3, copy_cost=-1)


def stall_replays(monkeypatch: pytest.MonkeyPatch, *hosts: Host) -> list[tuple[Host, int]]:
    begun = []
    for host in hosts:
        monkeypatch.setattr(host, "make_snapshot", lambda index, it=host: begun.append((it, index)))
    return begun


class Holder:
    """A client that holds one key, and renews it."""

    def __init__(self, network: Network, host: Host, client: int) -> None:
        self.host, self.key, self.sent, self.answered = host, b"key %d" % client, 0, 0
        self.peered, _ = host.welcome(client=client)
        host.request(self.peered, "acquire", request_id=1, wait_ms=0, lease_ms=30_000, key=self.key)
        network.settle()
        self.token = granted(self.peered.take())

    def renew(self) -> None:
        self.sent += 1
        fields = {"token": self.token, "lease_ms": 30_000, "key": self.key}
        self.host.request(self.peered, "extend", request_id=self.sent, **fields)

    def flood(self) -> None:
        """Renew for as long as the node reads, up to a small number of times."""
        for _ in range(4):
            if self.host.node.serving.part_bytes(self.peered.number):
                self.renew()
        self.check()

    def check(self) -> None:
        for name, fields in self.peered.take():
            if name != "dropped":  # This is a sign of life.
                self.answered += 1
                assert (name, fields["request_id"]) == ("extended", self.answered)


@pytest.mark.slow
@pytest.mark.parametrize("stalled", ["alone", "leader", "followers"])
@only_python("It sets the Python node's position in its log.")
def test_a_late_snapshot_slows_a_flood_and_spares_a_quiet_client(
    node_kind: Program, stalled: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    network = (
        durable_server(node_kind, POLICY)[0]
        if stalled == "alone"
        else founded(node_kind, policy=POLICY)
    )
    leader = network.leader()
    hosts = leader.followers() if stalled == "followers" else [leader]
    begun, term = stall_replays(monkeypatch, *hosts), leader.node.raft.term
    flooder, quiet = Holder(network, leader, client=1), Holder(network, leader, client=2)
    for host in hosts:
        host.node.log_usage.position += POLICY.log_bytes * 15 // 16
    for _ in range(5):
        quiet.renew()
        for _ in range(300):
            flooder.flood()
            network.run(10 * MS)
        quiet.check()
        assert quiet.answered == quiet.sent
        assert all(host.node.log_usage.used_eighths < FULL for host in hosts)
    assert "log_limit" in hosts[0].events
    for host, index in begun[:]:
        host.snapshot_made(index)
    network.run(3 * SECOND)
    flooder.check()
    assert (flooder.answered, leader.node.raft.term) == (flooder.sent, term)


def test_a_table_that_is_quick_to_copy_does_not_wait_for_the_replay(
    node_kind: Program,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    network, host = durable_server(node_kind, replace(POLICY, copy_cost=1, log_bytes=1 << 20))
    begun = stall_replays(monkeypatch, host)
    holders = [Holder(network, host, client) for client in (1, 2, 3)]
    while host.disk.snapshot is None:
        assert host.node.log_usage.used_eighths <= SNAPSHOT_LATE
        holders[0].renew()
        network.run(10 * MS)
    ((_, index),) = begun
    assert not host.node.snapshot_failed(index, network.now)


def test_at_its_limit_the_log_stops_until_a_snapshot_is_stored(
    node_kind: Program,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise, the log of a node whose snapshots fail would fill the disk."""
    network, host = durable_server(node_kind, replace(POLICY, log_bytes=1 << 20))
    holder, attempts = Holder(network, host, client=1), []

    def fail(snapshot, file, base_index):
        attempts.append(network.now)
        host.interpreter.snapshot_written(host.node, snapshot, is_stored=False, now_ns=network.now)

    with monkeypatch.context() as patch:
        patch.setattr(host, "store_snapshot", fail)
        while not host.node.raft.is_full:
            holder.renew()
            network.run(200 * MS)
        assert "reached its limit" in host.node.serving.full_cause
        assert len(host.disk.entries) <= (1 << 20) // 4096 + 2
        assert len(attempts) <= (network.now - attempts[0]) // SECOND + 1
    network.run(2 * SECOND)
    assert not host.node.raft.is_full
    assert len(host.disk.entries) < 10
    assert acquire_keys(network, host, clients=1, first_client=50)


def test_no_replay_begins_before_the_last_snapshot_is_stored(
    node_kind: Program,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Storing a snapshot deletes the log that the replay would read."""
    network, host = durable_server(node_kind, replace(POLICY, entries=10, files=0))
    stores = []
    with monkeypatch.context() as patch:
        patch.setattr(host, "store_snapshot", lambda *arguments: stores.append(arguments))
        acquire_keys(network, host, clients=20)
    (arguments,) = stores
    host.store_snapshot(*arguments)
    host.turn()
    assert network.making == [(host, host.node.replica.index)]


def test_after_a_failed_replay_the_next_snapshot_is_made_from_memory(
    node_kind: Program,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The stored log may be damaged, so another replay could fail in the same way."""
    network, host = durable_server(node_kind, replace(POLICY, entries=10))
    begun = stall_replays(monkeypatch, host)
    acquire_keys(network, host, clients=5)
    assert host.node.snapshot_failed(begun[0][1], network.now)
    acquire_keys(network, host, clients=5, first_client=10)
    assert host.node.raft.log.base_index == host.disk.snapshot.index


def test_the_disk_space_reserved_for_a_snapshot_covers_waiting_sets(node_kind: Program) -> None:
    network, host = durable_server(node_kind, POLICY)
    peered, _ = host.welcome(client=1)
    fields = {"wait_ms": 60_000, "lease_ms": 60_000, "keys": [b"%0128d" % n for n in range(16)]}
    for number in range(1, 30):
        host.request(peered, "acquire_set", request_id=number, **fields)
        network.settle()
    assert 50_000 < len(b"".join(host.node.table.pieces())) <= host.node.reserved_bytes


def test_a_requested_replay_also_waits_until_the_last_snapshot_is_stored(
    node_kind: Program,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Storing a snapshot deletes the log that the replay would read."""
    network, host = durable_server(node_kind, replace(POLICY, entries=10, files=0))
    monkeypatch.setattr(host, "store_snapshot", lambda *arguments: None)
    acquire_keys(network, host, clients=20)
    host.node.request_snapshot()
    host.turn()
    assert not host.node.is_making_snapshot


def test_no_disk_space_is_reserved_if_a_snapshot_would_free_nothing(node_kind: Program) -> None:
    network, host = durable_server(node_kind, replace(POLICY, trailing=0))
    assert host.node.reserved_bytes is not None
    host.node.request_snapshot()
    host.turn()
    network.settle()
    assert host.node.reserved_bytes is None
