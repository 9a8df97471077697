"""Tests how snapshots are taken, checked against the node's state and sent to peers."""

from dataclasses import replace
from zlib import crc32

import pytest
from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.node import ClusterNode
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import Snapshot
from ticketing_sim.program import Program

from tests.cluster.marks import starts_no_node
from tests.cluster.node_network import (
    MS,
    SECOND,
    Host,
    durable_server,
    founded,
    random_numbers,
)
from tests.cluster.peer_messages import LEADER, LeaderLog
from tests.cluster.scripted_host import ScriptedHost
from tests.cluster.workloads import acquire_keys
from tests.programs.marks import only_python

POLICY = SnapshotPolicy(entries=10, bytes=1 << 20, files=0, trailing=3)
IN_SUBPROCESS = replace(POLICY, copy_cost=-1)
"""A policy under which a helper process builds every snapshot."""


@pytest.mark.parametrize("policy", [POLICY, IN_SUBPROCESS])
def test_a_snapshot_is_made_after_enough_entries_and_compacts_the_log(
    node_kind: Program,
    policy: SnapshotPolicy,
) -> None:
    network, host = durable_server(node_kind, policy)
    acquire_keys(network, host, clients=3)
    assert host.disk.snapshot is None
    acquire_keys(network, host, clients=10, first_client=100)
    assert host.disk.snapshot is not None
    raft = host.node.raft
    assert raft.snapshot == host.disk.snapshot
    assert raft.log.base_index == raft.snapshot.index - POLICY.trailing
    assert host.node.cluster_status().snapshot_index == raft.snapshot.index


def test_the_log_kept_behind_a_snapshot_is_bounded_in_bytes(node_kind: Program) -> None:
    network, host = durable_server(node_kind, replace(POLICY, trailing=1000, trailing_bytes=400))
    acquire_keys(network, host, clients=20)
    raft = host.node.raft
    assert raft.snapshot is not None
    kept = raft.log.slice(raft.log.base_index + 1, raft.snapshot.index)
    assert 0 < sum(entry.size for entry in kept) <= 400
    host.begin()
    host.turn()
    network.settle()
    acquire_keys(network, host, clients=1, first_client=50)


def test_a_full_disk_causes_a_snapshot_that_frees_the_whole_log(node_kind: Program) -> None:
    network, host = durable_server(node_kind, replace(POLICY, entries=1000))
    acquire_keys(network, host, clients=10)
    assert host.disk.snapshot is None
    applied = host.node.replica.index
    host.node.disk_full(True, network.now)
    host.turn()
    network.settle()
    raft = host.node.raft
    assert raft.snapshot is not None
    assert (raft.snapshot.index, raft.log.base_index) == (applied, applied)
    host.node.disk_full(False, network.now)
    acquire_keys(network, host, clients=1, first_client=50)


@pytest.mark.parametrize("policy", [POLICY, IN_SUBPROCESS])
def test_a_restart_from_a_snapshot_keeps_the_tickets_tokens_and_checksum(
    node_kind: Program,
    policy: SnapshotPolicy,
) -> None:
    """REQ-DURABLE-KEEPS: the entries that granted these tickets are no longer in the log."""
    network, host = durable_server(node_kind, policy)
    last = acquire_keys(network, host, clients=15)
    cluster_id, tickets = host.node.cluster_id, host.node.table.counts().tickets
    assert host.disk.snapshot is not None
    host.begin()
    host.turn()
    network.settle()
    assert host.node.cluster_id == cluster_id
    assert host.node.table.counts().tickets == tickets
    assert acquire_keys(network, host, clients=1, first_client=50) > last
    # Take another snapshot to verify that the node's running checksum is still correct after the
    # restart.
    host.node.request_snapshot()
    host.turn()
    network.settle()
    assert host.stop == ""
    assert host.disk.snapshot.index == host.node.replica.index


def test_a_follower_behind_the_compacted_log_gets_the_snapshot(node_kind: Program) -> None:
    """Raft, section 7: the leader has discarded the entries that this follower needs."""
    network = founded(node_kind, policy=POLICY)
    leader = network.leader()
    lagging = leader.followers()[0]
    network.crash(lagging)
    acquire_keys(network, leader, clients=20)
    assert leader.node.raft.log.base_index > lagging.node.raft.log.last_index
    network.start(lagging)
    network.run(SECOND)
    assert lagging.disk.snapshot is not None
    assert lagging.disk.file is not None
    network.assert_replicas_agree()
    # The node can also restart from that snapshot.
    network.crash(lagging)
    network.start(lagging)
    network.run(SECOND)
    network.assert_replicas_agree()


def test_a_damaged_snapshot_is_refused_and_sent_again(node_kind: Program) -> None:
    """Installing it would replace the follower's log with a file that it can't start from."""
    network = founded(node_kind, policy=POLICY)
    leader = network.leader()
    lagging = leader.followers()[0]
    network.isolate(lagging)
    acquire_keys(network, leader, clients=20)
    file = leader.disk.file
    assert file is not None
    leader.disk.file = file[:-9] + b"damage..."
    network.heal()
    network.run(200 * MS)
    assert "snapshot_refused" in lagging.events
    assert lagging.disk.snapshot is None
    leader.disk.file = file
    network.heal()
    network.run(2 * SECOND)
    network.assert_replicas_agree()


@only_python("The Rust node drops payloads from memory instead of bounding its log.")
def test_a_bounded_log_is_compacted_however_large_the_last_snapshot_was(node_kind: Program) -> None:
    network, host = durable_server(node_kind, replace(IN_SUBPROCESS, files=1_000_000).within(1_000))
    acquire_keys(network, host, clients=60)
    log = host.node.raft.log
    assert sum(entry.size for entry in log.slice(log.base_index + 1, log.last_index)) <= 2_250


@only_python("The Rust node drops payloads from memory instead of bounding its log.")
def test_a_node_copies_its_table_if_the_log_outgrows_the_subprocess(
    node_kind: Program,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    network, host = durable_server(node_kind, replace(IN_SUBPROCESS, entries=1_000).within(1_000))
    begun: list[int] = []
    with monkeypatch.context() as patch:
        patch.setattr(Host, "make_snapshot", lambda _, index: begun.append(index))
        acquire_keys(network, host, clients=60)
    log = host.node.raft.log
    assert sum(entry.size for entry in log.slice(log.base_index + 1, log.last_index)) <= 2_500
    (index,) = begun
    newest = host.disk.snapshot
    host.node.snapshot_made(index, b"too late", b"too late", network.now)
    host.turn()
    assert (host.stop, host.disk.snapshot) == ("", newest)
    host.begin()
    host.turn()
    network.settle()
    assert host.node.table.counts().tickets == 30


def test_a_replay_with_another_checksum_stops_the_node(node_kind: Program) -> None:
    """The table in memory and the stored log disagree, so one of them has the wrong holders."""
    network, host = durable_server(node_kind, IN_SUBPROCESS)
    acquire_keys(network, host, clients=3)
    host.node.request_snapshot()
    host.turn()
    ((_, index),) = network.making
    file, _ = snapshot_file.make(None, host.disk.restored().entries, index)
    host.node.snapshot_made(index, bytes(16), file, network.now)
    host.turn()
    assert "but this node has" in host.stop


def test_a_snapshot_that_failed_is_tried_again(node_kind: Program) -> None:
    network, host = durable_server(node_kind, IN_SUBPROCESS)
    acquire_keys(network, host, clients=2)
    host.node.request_snapshot()
    host.turn()
    ((_, index),) = network.making
    network.making.clear()
    host.node.snapshot_failed(index, network.now)
    host.turn()
    assert network.making == []
    acquire_keys(network, host, clients=12, first_client=20)
    assert host.disk.snapshot is not None


def test_a_copied_snapshot_equals_a_replayed_one(node_kind: Program) -> None:
    files = []
    for policy in (POLICY, IN_SUBPROCESS):
        network, host = durable_server(node_kind, policy)
        acquire_keys(network, host, clients=3)
        host.node.request_snapshot()
        host.turn()
        assert bool(network.making) == (policy is IN_SUBPROCESS)
        network.settle()
        files.append(host.disk.file)
    assert files[0] is not None
    assert files[0] == files[1]


def test_a_copied_snapshot_excludes_entries_applied_during_the_copy(node_kind: Program) -> None:
    """A restart would otherwise apply those entries twice."""
    network, host = durable_server(node_kind, POLICY)
    acquire_keys(network, host, clients=3)
    replica = host.node.replica
    index, image = replica.index, replica.dump()
    host.node.request_snapshot()
    host.turn()
    assert host.is_copying
    acquire_keys(network, host, clients=2, first_client=20)
    assert host.disk.file is not None
    meta, copied = snapshot_file.decode(host.disk.file)
    assert (meta.index, copied) == (index, image)
    assert replica.index > index


def test_nodes_take_their_snapshots_at_different_entries(node_kind: Program) -> None:
    """Otherwise, all nodes would be slow at the same time."""
    network = founded(node_kind, policy=replace(POLICY, entries=30))
    leader = network.leader()
    first: dict[int, int] = {}
    for client in range(1, 40):
        acquire_keys(network, leader, clients=1, first_client=client)
        network.run(100 * MS)
        for host in network.hosts:
            if host.disk.snapshot is not None:
                first.setdefault(host.slot, host.disk.snapshot.index)
    assert first[2] + 5 < first[1] < first[0] - 5


def test_the_next_snapshot_waits_until_the_log_is_a_multiple_of_the_last_ones_size(
    node_kind: Program,
) -> None:
    made = []
    for files in (0, 1_000):
        network, host = durable_server(node_kind, replace(POLICY, files=files))
        acquire_keys(network, host, clients=15)
        first = host.disk.snapshot
        assert first is not None
        acquire_keys(network, host, clients=10, first_client=50)
        made.append(host.disk.snapshot == first)
    assert made == [False, True]


def test_a_snapshot_refused_on_a_full_disk_is_sent_again_when_there_is_space(
    node_kind: Program,
) -> None:
    network = founded(node_kind, policy=POLICY)
    leader = network.leader()
    lagging = leader.followers()[0]
    network.isolate(lagging)
    acquire_keys(network, leader, clients=20)
    lagging.node.disk_full(True, network.now)
    lagging.turn()
    network.heal()
    network.run(SECOND)
    assert lagging.node.raft.leader == leader.node_id
    assert lagging.node.replica.index < leader.node.raft.log.base_index
    assert not network.broken
    lagging.node.disk_full(False, network.now)
    lagging.turn()
    assert network.broken == [(leader, lagging)]
    network.heal()
    network.run(SECOND)
    network.assert_replicas_agree()


def test_a_follower_counts_as_full_until_it_is_given_a_snapshot_that_fits(
    node_kind: Program,
) -> None:
    network = founded(node_kind, policy=POLICY)
    leader = network.leader()
    lagging = leader.followers()[0]
    network.isolate(lagging)
    acquire_keys(network, leader, clients=20)
    lagging.node.snapshot_lacks_space(network.now)
    lagging.node.disk_full(False, network.now)  # This is only about the log.
    lagging.turn()
    assert lagging.node.raft.is_full
    assert "snapshot_refused" in lagging.events
    network.heal()
    network.run(SECOND)
    assert not lagging.node.raft.is_full
    network.assert_replicas_agree()


@pytest.mark.parametrize("policy", [SnapshotPolicy(), SnapshotPolicy(copy_cost=-1)])
def test_a_snapshot_waits_until_its_last_entry_is_synced(
    node_kind: Program, policy: SnapshotPolicy
) -> None:
    """A follower can apply entries before it has synced them, but the stored log lacks them."""
    network = founded(node_kind, policy=policy)
    leader = network.leader()
    follower = leader.followers()[0]
    follower.syncs = False
    acquire_keys(network, leader, clients=2)
    network.run(200 * MS)
    node = follower.node
    assert node.raft.stable_index < node.replica.index
    node.request_snapshot()
    follower.turn()
    network.settle()
    assert not network.making
    assert follower.disk.snapshot is None
    follower.syncs = True
    follower.sync()
    network.settle()
    assert follower.disk.snapshot is not None


@starts_no_node
def test_a_snapshot_file_round_trips_and_any_damaged_byte_or_truncation_is_refused() -> None:
    """FORMATS.md, "The snapshot": unnoticed damage could change who holds a key."""
    meta = Snapshot(
        index=0,
        term=0,
        stamp=0,
        configuration=Configuration(b"c" * 16, members=((0, 5), (2, 7)), slots=3),
    )
    replica = Replica()
    data = snapshot_file.encode(meta, replica.dump())
    assert snapshot_file.decode(data) == (meta, replica.dump())
    assert snapshot_file.read(data)[1].dump() == replica.dump()
    for at in range(len(data)):
        damaged = data[:at] + bytes((data[at] ^ 1,)) + data[at + 1 :]
        with pytest.raises(ValueError, match="snapshot"):
            snapshot_file.read(damaged)
        with pytest.raises(ValueError, match="snapshot"):
            snapshot_file.read(data[:at])
    with pytest.raises(ValueError, match="but its table"):
        snapshot_file.read(
            snapshot_file.encode(
                Snapshot(index=3, term=1, stamp=0, configuration=meta.configuration), replica.dump()
            )
        )
    with pytest.raises(ValueError, match="cluster"):
        snapshot_file.encode(Snapshot(index=0, term=0, stamp=0, configuration=Configuration()), b"")


@only_python("It calls the Python node's constructor with files that no store would return.")
def test_a_node_does_not_start_with_a_missing_or_mismatched_snapshot(node_kind: Program) -> None:
    """It would apply its log to the wrong table."""
    network, host = durable_server(node_kind, POLICY)
    acquire_keys(network, host, clients=15)
    restored = host.disk.restored()
    settings = host.node.settings
    with pytest.raises(ValueError, match="there is no snapshot"):
        ClusterNode(
            settings,
            restored,
            snapshot=None,
            entropy=random_numbers(1),
            wall_ms=lambda: 1,
            now_ns=0,
        )
    meta, image = snapshot_file.decode(host.disk.file or b"")
    moved = replace(meta, configuration=meta.configuration._replace(slots=3))
    other = snapshot_file.encode(moved, image)
    with pytest.raises(ValueError, match="ends at entry"):
        ClusterNode(
            settings,
            restored,
            snapshot=other,
            entropy=random_numbers(1),
            wall_ms=lambda: 1,
            now_ns=0,
        )


def test_a_damaged_snapshot_file_is_replaced_from_memory_once(node_kind: Program) -> None:
    """The node could neither restart from that file, nor send it to a follower."""
    log, host = LeaderLog(), ScriptedHost(node_kind)
    host.node.snapshot_damaged(index=1, problem="there is no snapshot yet")
    host.receive(*log.snapshot(index=2))
    host.node.snapshot_damaged(index=1, problem="this is an older snapshot")
    assert "snapshot_damaged" not in host.take_events()
    grant = log.grant(b"key")
    host.receive(log.append(after=2, commit=grant))
    for _ in range(2):
        host.node.snapshot_damaged(index=2, problem="a bit has flipped")
    host.settle()
    assert host.take_events().count("snapshot_damaged") == 1
    assert host.store.read_snapshot(grant) == log.snapshot(grant)[1]
    assert host.replays == []


@pytest.mark.parametrize("is_cut", [True, False], ids=["cut in the header", "an extra byte"])
def test_a_snapshot_of_the_wrong_length_is_refused_despite_a_valid_crc(
    node_kind: Program, is_cut: bool
) -> None:
    host = ScriptedHost(node_kind)
    offer, file = LeaderLog().snapshot(index=2)
    body = file[:20] if is_cut else file[:-4] + b"x"
    host.receive(offer, body + crc32(body).to_bytes(4))
    assert host.disconnected == [LEADER]
    assert host.store.snapshot is None


def test_a_valid_snapshot_is_refused_if_the_leader_announced_another(node_kind: Program) -> None:
    """The log would continue after entry 3, on a table that lacks that entry's grant."""
    log, host = LeaderLog(), ScriptedHost(node_kind)
    offer, _ = log.snapshot(index=log.grant(b"key"))
    _, older_file = log.snapshot(index=2)
    host.receive(offer, older_file)
    assert host.disconnected == [LEADER]
    assert host.store.snapshot is None
