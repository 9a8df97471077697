"""Tests how a cluster agrees on the table version while its nodes are upgraded."""

import pytest
from ticketing_server.cluster import entries
from ticketing_server.protocol.constants_gen import ERROR_FORBIDDEN
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import NOOP
from ticketing_sim.program import Program

from tests.cluster.node_network import MS, SECOND, Host, Network, founded, granted
from tests.cluster.rolling_upgrade import all_but_one_upgraded, make_leader, restart
from tests.dispatcher.dispatcher_driver import SECRET, Named


def logged_versions(host: Host) -> list[int]:
    """Return the table version of each term in a node's log."""
    noops = [entry for _, entry in sorted(host.disk.entries.items()) if entry.kind == NOOP]
    return [entries.decode_noop(entry.payload, entry.term).table_version for entry in noops]


def versions(network: Network) -> list[int]:
    network.assert_replicas_agree()
    return [host.node.table.version for host in network.hosts]


def take_snapshot(network: Network, host: Host) -> None:
    host.node.request_snapshot()
    host.turn()
    network.run(100 * MS)
    assert host.disk.snapshot is not None


def test_an_old_node_that_is_down_during_an_election_keeps_the_version(node_kind: Program) -> None:
    """REQ-UPGRADE-ALL: the node would otherwise return to a log that it can't read."""
    network, old = all_but_one_upgraded(node_kind)
    network.crash(old)
    make_leader(network, network.hosts[1])
    network.run(30 * SECOND)
    assert set(logged_versions(network.leader())) == {1}
    restart(network, old, is_old=True)
    assert versions(network) == [1, 1, 1]


def test_the_last_upgrade_raises_the_version_with_one_transfer(node_kind: Program) -> None:
    """REQ-UPGRADE-RISES: only a new term can raise the version, so the leader causes one."""
    network, old = all_but_one_upgraded(node_kind)
    leader = network.leader()
    term = leader.node.raft.term
    peered, _ = leader.welcome()
    leader.request(peered, "acquire", request_id=1, wait_ms=0, lease_ms=600_000, key=b"k")
    network.run(30 * SECOND)
    token = granted(peered.take()[:1])
    assert leader.node.raft.term == term
    restart(network, old)
    network.run(30 * SECOND)
    assert versions(network) == [2, 2, 2]
    assert network.leader().node.raft.term == term + 1
    assert network.leader().node.table.tokens([b"k"]) == {b"k": token}
    assert "table_version" in network.leader().events


def test_a_transfer_that_fails_is_tried_again(node_kind: Program) -> None:
    network, old = all_but_one_upgraded(node_kind)
    leader = network.leader()
    restart(network, old)
    network.run(500 * MS)
    # No follower can confirm the leader's last entry, so none of them can take over.
    for follower in leader.followers():
        follower.syncs = False
    leader.welcome()
    network.run(5 * SECOND)
    assert network.leader() is leader
    for follower in leader.followers():
        follower.syncs = True
        follower.sync()
    network.run(30 * SECOND)
    assert versions(network) == [2, 2, 2]


def test_a_leader_that_dies_before_it_transfers_delays_the_rise_until_it_is_back(
    node_kind: Program,
) -> None:
    network, old = all_but_one_upgraded(node_kind)
    leader = network.leader()
    restart(network, old)
    network.crash(leader)
    network.run(30 * SECOND)
    assert set(logged_versions(network.leader())) == {1}
    restart(network, leader)
    network.run(30 * SECOND)
    assert versions(network) == [2, 2, 2]


@pytest.mark.parametrize("source", ["log", "snapshot"])
def test_the_version_never_falls(node_kind: Program, source: str) -> None:
    """REQ-UPGRADE-NEVERBACK: also after a restart, before anything has been applied."""
    network, old = all_but_one_upgraded(node_kind)
    restart(network, old)
    network.run(5 * SECOND)
    assert versions(network) == [2, 2, 2]
    for host in network.hosts:
        if source == "snapshot":
            take_snapshot(network, host)
    for host in network.hosts:
        network.crash(host)
    for host in network.hosts[:2]:
        restart(network, host)
        assert host.node.table_versions == (2, 2)
    network.run(5 * SECOND)
    assert logged_versions(network.leader())[-1] == 2


def test_an_old_node_cannot_join_after_the_rise(node_kind: Program) -> None:
    """REQ-UPGRADE-NEVERBACK: it would acknowledge entries that it can't apply."""
    network = founded(node_kind)
    lost = network.leader().followers()[0]
    network.crash(lost)
    network.old.add(lost.slot)
    joining = network.replace(lost.slot, 200)
    network.run(30 * SECOND)
    assert not joining.disk.entries
    restart(network, joining)
    network.run(30 * SECOND)
    assert joining.node.raft.is_voter


def test_an_old_learner_keeps_the_version_and_a_new_one_raises_it(node_kind: Program) -> None:
    network, old = all_but_one_upgraded(node_kind)
    network.crash(old)
    joining = network.replace(old.slot, 200)
    network.run(30 * SECOND)
    assert joining.node.raft.is_voter
    assert versions(network) == [1, 1, 1]
    network.crash(joining)
    network.old.clear()
    network.replace(old.slot, 201)
    network.run(30 * SECOND)
    assert versions(network) == [2, 2, 2]


def test_a_rise_that_was_never_committed_does_not_lock_the_old_release_out(
    node_kind: Program,
) -> None:
    network, last = all_but_one_upgraded(node_kind)
    restart(network, last)
    while not (risen := [h for h in network.hosts if h.node.table_versions == (2, 2)]):
        if not network.step():
            network.now += MS
            assert network.now < 1100 * SECOND
    (first,) = risen
    network.isolate(first)
    network.messages.clear()
    restart_old = first.followers()[0]
    network.crash(restart_old)
    network.old.add(restart_old.slot)
    network.down.clear()
    restart_old.begin()
    network.connect()
    network.run(5 * SECOND)
    make_leader(network, first.followers()[1])
    network.heal()
    network.run(5 * SECOND)
    assert first.node.table_versions == (1, 2)
    assert versions(network) == [1, 1, 1]


def test_an_old_follower_gets_an_image_that_it_can_read(node_kind: Program) -> None:
    network, old = all_but_one_upgraded(node_kind)
    leader = network.leader()
    take_snapshot(network, leader)
    assert next(leader.node.table.pieces())[0] == 1
    restart(network, old)
    network.run(5 * SECOND)
    assert next(leader.node.table.pieces())[0] == 2


@pytest.mark.parametrize(("old", "version"), [((), 2), ((0,), 1), ((2,), 1)])
def test_a_new_cluster_starts_with_the_version_of_its_founders(
    node_kind: Program, old: tuple[int, ...], version: int
) -> None:
    """The first leader needn't be connected to every node."""
    network = Network(node_kind, size=3, old=old)
    network.connect()
    network.settle()
    network.crash(network.hosts[0])
    network.run(5 * SECOND)
    assert logged_versions(network.leader()) == [version]


def test_a_durable_server_raises_the_version_at_its_first_start(node_kind: Program) -> None:
    network = founded(node_kind, size=1, old=(0,))
    assert versions(network) == [1]
    restart(network, network.hosts[0])
    assert logged_versions(network.hosts[0]) == [1, 2]


def test_an_old_durable_server_refuses_a_restricted_secret_before_its_first_term(
    node_kind: Program,
) -> None:
    """REQ-UPGRADE-RESTRICTED: table version 1 would ignore the secret's prefix."""
    (host,) = Network(node_kind, size=1, old=[0]).hosts
    host.syncs = False
    host.node.serving.configure(Limits(), (Named("team", SECRET, b"team/"),), host.now)
    ((name, error),) = host.greet(version=5).take()
    assert (name, error["code"]) == ("error", ERROR_FORBIDDEN)
