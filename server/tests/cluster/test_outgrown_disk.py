"""Tests how a node ends leases, and recovers, if its snapshot doesn't fit on its disk."""

from typing import Any

import pytest
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.wire import KEEP_ALIVE
from ticketing_server.raft.messages import Snapshot
from ticketing_server.storage.store import MIB
from ticketing_sim.program import Program
from ticketing_spec.codec import encode

from tests.cluster.node_network import SECOND, granted
from tests.cluster.scripted_host import ScriptedHost, elect_leader, run_together
from tests.cluster.workloads import acquire_frame
from tests.dispatcher.dispatcher_driver import SPEC, Peered
from tests.programs.flood import long_keys

ALONE = {"is_durable_alone": True, "slots": 1, "addresses": (b"a:1",)}
FEW_KEYS_BYTES = 2_000
"""The size of a snapshot with about ten long keys."""


class SmallDiskHost(ScriptedHost):
    """A host whose disk, once filled, has room either for a small snapshot or for more log."""

    def __init__(self, program: Program, **settings: Any) -> None:
        self.is_filled = False
        super().__init__(program, **settings)

    @property
    def held_keys(self) -> int:
        return Replica.load(self.node.replica.dump()).table.held_keys

    def settle(self) -> None:
        if self.is_filled:
            self.node.disk_full(self.node.reserved_bytes is not None, self.now)
        super().settle()

    def store_snapshot(self, snapshot: Snapshot, file: bytes, base_index: int) -> None:
        if self.is_filled and len(file) > FEW_KEYS_BYTES:
            self.later(0, "", self.node.snapshot_not_stored, snapshot, self.now)
            return
        super().store_snapshot(snapshot, file, base_index)
        self.is_filled = False
        self.later(0, "", self.node.disk_full, False, self.now)

    def pass_time(self, seconds: int) -> None:
        for _ in range(seconds):
            self.now += SECOND
            self.settle()


def leak(host: ScriptedHost, leases_s: list[int], first: int = 1) -> None:
    client = host.connect(client=1)
    for number, lease_s in enumerate(leases_s, first):
        fields = {"wait_ms": 0, "lease_ms": 1_000 * lease_s, "key": b"%0128d" % number}
        host.feed(client, encode(SPEC, "client", "acquire", {"request_id": number, **fields}))
    host.settle()


def filled_server(program: Program, leases_s: list[int]) -> SmallDiskHost:
    host = SmallDiskHost(program, **ALONE)
    leak(host, leases_s)
    host.restart()  # This drops the client, which would send no pings.
    host.is_filled = True
    host.settle()
    return host


def assert_refuses(host: ScriptedHost, client: Peered) -> None:
    client.take()
    host.feed(client, acquire_frame(b"refused", request_id=1_000))
    host.settle()
    ((_, error),) = client.take()
    assert error["code"] == c.ERROR_NOT_SERVING
    assert "the disk is full" in str(error)


def test_leases_end_and_nothing_is_granted_until_the_snapshot_fits(node_kind: Program) -> None:
    host = filled_server(node_kind, [10] * 20 + [20] * 20 + [3_600])
    host.pass_time(15)
    assert host.held_keys == 21
    assert "table_too_large" in host.take_events()
    last_index = host.node.raft.log.last_index
    client = host.connect(client=2)
    assert_refuses(host, client)
    assert host.node.raft.log.last_index == last_index

    host.pass_time(10)
    host.feed(client, acquire_frame(b"key"))
    host.settle()
    granted(client.take())
    host.restart()
    assert host.held_keys == 2


def test_added_space_ends_the_refusals_although_no_lease_has_ended(node_kind: Program) -> None:
    host = filled_server(node_kind, [3_600] * 40)
    host.pass_time(5)
    client = host.connect(client=2)
    assert_refuses(host, client)
    host.is_filled = False
    host.pass_time(2)
    host.feed(client, acquire_frame(b"key"))
    host.settle()
    granted(client.take())


def test_leases_that_end_one_by_one_share_entries(node_kind: Program) -> None:
    """An entry takes more disk space than the end of one lease frees."""
    host = filled_server(node_kind, [*range(100, 400), *[3_600] * 20])
    last_index = host.node.raft.log.last_index
    host.pass_time(430)
    assert host.held_keys == 20
    assert host.node.raft.log.last_index - last_index < 40


def restart_with(host: SmallDiskHost, free_bytes: int) -> Peered:
    """Start the server again, and send a request before it has applied its log."""
    host.start()
    host.node.started_with(free_bytes)
    client = host.connect(client=2)
    host.feed(client, acquire_frame(b"early"))
    # The log has taken a new segment, so the node hears of no shortage.
    ScriptedHost.settle(host)
    return client


def test_a_restart_gives_requests_no_space_that_must_end_leases(node_kind: Program) -> None:
    host = filled_server(node_kind, [10] * 40)
    for _ in range(3):
        ((_, error),) = restart_with(host, 5 * MIB).take()
        assert (error.get("code"), host.held_keys) == (c.ERROR_NOT_SERVING, 40)
    host.pass_time(15)
    assert (host.held_keys, host.is_filled) == (0, False)


@pytest.mark.parametrize(("free_bytes", "is_tested"), [(5 * MIB, True), (9 * MIB, False)])
def test_a_restart_refuses_nothing_if_the_snapshot_fits(
    node_kind: Program, free_bytes: int, is_tested: bool
) -> None:
    host = SmallDiskHost(node_kind, **ALONE)
    leak(host, [10] * 40)
    granted(restart_with(host, free_bytes).take())
    assert (host.node.raft.snapshot is not None) == is_tested


def test_a_large_snapshot_is_replaced_once_the_table_has_shrunk(node_kind: Program) -> None:
    """Otherwise, a follower for which it is too large would get no other."""
    host = SmallDiskHost(node_kind, **ALONE)
    client = host.connect(client=1)
    for number in range(600):
        fields = {"wait_ms": 0, "lease_ms": 5_000, "keys": long_keys(number, 16)}
        host.feed(
            client, encode(SPEC, "client", "acquire_set", {"request_id": 1 + number, **fields})
        )
        host.settle()
    host.node.request_snapshot()
    host.settle()
    host.restart()
    large = host.node.raft.snapshot
    assert len(host.store.read_snapshot(large.index)) > MIB
    host.pass_time(3)
    assert host.node.raft.snapshot == large
    host.pass_time(5)
    assert len(host.store.read_snapshot(host.node.raft.snapshot.index)) < MIB // 2


@pytest.fixture
def hosts(node_kind: Program) -> list[SmallDiskHost]:
    """A cluster with 40 leases that end in about 15 s."""
    hosts = [SmallDiskHost(node_kind, slot=slot) for slot in range(3)]
    leak(elect_leader(hosts), [15] * 40)
    run_together(hosts, SECOND)
    for host in hosts:
        host.restart()  # This drops the client, which would send no pings.
    run_together(hosts, 3 * SECOND)
    assert [host.held_keys for host in hosts] == [40] * 3
    return hosts


def test_a_cluster_ends_leases_if_no_node_can_store_its_snapshot(
    hosts: list[SmallDiskHost],
) -> None:
    for host in hosts:
        host.is_filled = True
    run_together(hosts, 6 * SECOND)
    leader = elect_leader(hosts)
    refused = leader.connect(client=2)
    assert_refuses(leader, refused)

    for _ in range(12):
        leader.feed(refused, KEEP_ALIVE)
        run_together(hosts, SECOND)
    assert [(host.held_keys, host.is_filled) for host in hosts] == [(0, False)] * 3
    client = leader.connect(client=3)
    leader.feed(client, acquire_frame(b"key"))
    run_together(hosts, SECOND)
    granted(client.take())


@pytest.mark.parametrize("slot", range(3))
def test_a_node_does_not_lead_while_another_can_serve(
    hosts: list[SmallDiskHost], slot: int
) -> None:
    healthy = hosts[slot]
    for host in hosts:
        host.is_filled = host is not healthy
    run_together(hosts, 4 * SECOND)
    assert elect_leader(hosts) is healthy


@pytest.mark.parametrize("other", range(2))
def test_a_leader_that_refuses_all_hands_over_to_a_node_that_gets_space(
    hosts: list[SmallDiskHost], other: int
) -> None:
    leak(elect_leader(hosts), [3_600] * 40, first=100)
    run_together(hosts, SECOND)
    for host in hosts:
        host.restart()  # This drops the client, which would send no pings.
    run_together(hosts, 3 * SECOND)
    for host in hosts:
        host.is_filled = True
    run_together(hosts, 6 * SECOND)
    leader = elect_leader(hosts)
    term = leader.node.raft.term
    run_together(hosts, 6 * SECOND)
    assert (elect_leader(hosts), leader.node.raft.term) == (leader, term)

    healthy = [host for host in hosts if host is not leader][other]
    healthy.is_filled = False
    run_together(hosts, 2 * SECOND)
    assert elect_leader(hosts) is healthy
    client = healthy.connect(client=3)
    healthy.feed(client, acquire_frame(b"key"))
    run_together(hosts, SECOND)
    granted(client.take())
