"""Tests bootstrapping a cluster and replacing permanently lost nodes."""

from dataclasses import replace

import pytest
from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.peers.messages import Found, PeerHello
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import TABLE_VERSION, Limits
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import founding_entry
from ticketing_server.raft.messages import ADD, REMOVE, HardState, Snapshot
from ticketing_sim.program import Program

from tests.cluster.node_network import MS, SECOND, Host, Network, founded, granted
from tests.cluster.peer_messages import (
    NODE,
    OTHER_CLUSTER_ID,
    THIRD,
    LeaderLog,
    hello,
)
from tests.cluster.scripted_host import ScriptedHost, elect_leader
from tests.dispatcher.dispatcher_driver import SECRET, Named


def is_founded(host: ScriptedHost) -> bool:
    host.settle()
    return not host.node.hello().is_empty


def test_slot_0_founds_the_cluster_once_all_others_are_connected_and_empty(
    node_kind: Program,
) -> None:
    """A node that is missing may hold the tickets of an existing cluster."""
    host = ScriptedHost(node_kind)
    host.node.peer_up(hello(slot=1), host.now)
    assert not is_founded(host)
    host.node.peer_up(hello(slot=2), host.now)
    assert is_founded(host)
    assert host.node.raft.configuration.members == ((0, 100), (1, 101), (2, 102))


@pytest.mark.parametrize(
    "second",
    [
        hello(slot=2, is_empty=False),
        hello(slot=2, cluster_id=OTHER_CLUSTER_ID),
        hello(slot=1, node_id=7),
        hello(slot=0, node_id=7),
        hello(slot=3),
    ],
)
def test_no_cluster_is_founded_with_a_peer_that_has_data_or_a_wrong_slot(
    node_kind: Program, second: PeerHello
) -> None:
    """A new cluster knows no tickets, so it would grant the keys of an existing one again."""
    host = ScriptedHost(node_kind)
    host.node.peer_up(hello(slot=1), host.now)
    host.node.peer_up(second, host.now)
    assert not is_founded(host)


def test_only_slot_0_founds_a_cluster(node_kind: Program) -> None:
    """Otherwise, two nodes could each found one."""
    host = ScriptedHost(node_kind, slot=1)
    host.node.peer_up(hello(slot=0), host.now)
    host.node.peer_up(hello(slot=2), host.now)
    assert not is_founded(host)


def test_a_node_that_has_met_a_cluster_never_founds_one(node_kind: Program) -> None:
    """The first cluster may still be serving, and both would grant the same keys."""
    host = ScriptedHost(node_kind)
    host.node.peer_up(hello(slot=1, cluster_id=OTHER_CLUSTER_ID, is_empty=False), host.now)
    host.node.peer_down(101, host.now)
    host.node.peer_up(hello(slot=1), host.now)
    host.node.peer_up(hello(slot=2), host.now)
    assert not is_founded(host)
    restarted = ScriptedHost(node_kind, cluster_id=OTHER_CLUSTER_ID)
    restarted.node.peer_up(hello(slot=1), restarted.now)
    restarted.node.peer_up(hello(slot=2), restarted.now)
    assert not is_founded(restarted)


@pytest.mark.parametrize(
    ("cluster_id", "members", "is_taken"),
    [
        (OTHER_CLUSTER_ID, ((0, 100), (1, 101), (2, 102)), True),
        (OTHER_CLUSTER_ID, ((0, 100), (1, 999), (2, 102)), False),
        (b"a third cluster.", ((0, 100), (1, 101), (2, 102)), False),
    ],
)
def test_a_founding_entry_is_accepted_only_if_it_names_this_node_and_its_cluster(
    node_kind: Program, cluster_id: bytes, members: tuple[tuple[int, int], ...], is_taken: bool
) -> None:
    """A node with a new disk must not take the vote of the member that had its slot."""
    host = ScriptedHost(node_kind, slot=1, cluster_id=OTHER_CLUSTER_ID)
    entry = founding_entry(Configuration(cluster_id, members=members, slots=3))
    host.node.found(Found(sender=100, to=101, entry=entry), host.now)
    assert is_founded(host) == is_taken


def test_a_lost_founding_entry_is_sent_again(node_kind: Program) -> None:
    """Empty nodes have no vote, so the cluster would otherwise never elect a leader."""
    network = Network(node_kind, size=3)
    network.connect()
    network.hosts[0].sync()
    assert [type(message) for message in network.messages].count(Found) == 2
    network.messages.clear()
    network.run(2 * SECOND)
    assert len({host.node.cluster_id for host in network.hosts}) == 1
    network.leader()


def founder(node_kind: Program) -> ScriptedHost:
    """Return a host that has bootstrapped a cluster and synced its state to disk."""
    host = ScriptedHost(node_kind)
    host.node.peer_up(hello(slot=1), host.now)
    host.node.peer_up(hello(slot=2), host.now)
    host.settle()
    return host


def founding_recipients(host: ScriptedHost) -> list[int]:
    host.settle()
    return [message.to for message in host.take_sent() if isinstance(message, Found)]


def test_the_founding_entry_is_resent_only_to_members_without_a_log(node_kind: Program) -> None:
    host = founder(node_kind)
    assert founding_recipients(host) == [101, 102]
    assert founding_recipients(host) == []
    host.node.peer_up(hello(slot=1, cluster_id=host.node.cluster_id, is_empty=False), host.now)
    host.now += 2 * SECOND
    assert founding_recipients(host) == [102]


def test_the_founding_entry_is_resent_to_a_member_that_stored_only_the_cluster_id(
    node_kind: Program,
) -> None:
    host = founder(node_kind)
    assert founding_recipients(host) == [101, 102]
    host.node.peer_down(101, host.now)
    host.node.peer_up(hello(slot=1, cluster_id=host.node.cluster_id), host.now)
    assert founding_recipients(host) == [101]


def test_a_founder_reveals_the_cluster_id_only_after_the_sync(node_kind: Program) -> None:
    """If peers learned the id of a cluster that slot 0 then forgot, they would never join."""
    network = Network(node_kind, size=3)
    network.hosts[0].syncs = False
    network.connect()
    network.settle()
    assert network.hosts[0].unsynced
    network.connect()  # Exchange the updated hello messages.
    assert not network.hosts[1].node.cluster_id
    network.crash(network.hosts[0])
    network.start(network.hosts[0])
    network.hosts[0].syncs = True
    network.connect()
    network.run(2 * SECOND)
    network.leader()


def test_founding_completes_if_slot_0_is_lost_after_only_one_member_has_the_entry(
    node_kind: Program,
) -> None:
    """That member passes the entry on, because it can't be elected by an empty node."""
    network = Network(node_kind, size=3)
    first, second, third = network.hosts
    second.syncs = False
    network.connect()
    while not third.disk.entries:
        assert network.step()
    network.crash(first)
    network.crash(second)
    assert not second.disk.entries
    second.syncs = True
    network.start(second)
    network.connect()
    network.run(5 * SECOND)
    assert network.leader() in (second, third)


def acquire_key(network: Network, client: int) -> int:
    """Acquire a key with a new client and return the token."""
    leader = network.leader()
    peered, _ = leader.welcome(client=client)
    key = b"key %d" % client
    leader.request(peered, "acquire", request_id=1, wait_ms=0, lease_ms=60_000, key=key)
    network.settle()
    return granted(peered.take())


def crash_and_wait(network: Network, host: Host) -> None:
    network.crash(host)
    network.run(2 * SECOND)


def test_an_empty_node_replaces_a_lost_member_and_counts_towards_the_majority(
    node_kind: Program,
) -> None:
    network = founded(node_kind)
    acquire_key(network, client=1)
    old = network.leader().followers()[0]
    crash_and_wait(network, old)
    new = network.replace(old.slot, 777)
    network.run(12 * SECOND)
    network.assert_replicas_agree()
    leader = network.leader()
    status = leader.node.cluster_status()
    assert status.members[new.slot].node_id == 777
    assert new.node.raft.is_voter
    assert new.node.cluster_id == leader.node.cluster_id
    acquire_key(network, client=2)
    # With both original followers down, the leader needs the new node to form a quorum.
    (other,) = (host for host in leader.followers() if host is not new)
    network.crash(other)
    network.run(SECOND)
    acquire_key(network, client=3)


def test_a_member_that_comes_back_in_time_keeps_its_place(node_kind: Program) -> None:
    network = founded(node_kind)
    old = network.leader().followers()[0]
    crash_and_wait(network, old)
    network.run(5 * SECOND)
    network.start(old)
    network.run(12 * SECOND)
    network.assert_replicas_agree()
    assert old.node.raft.is_voter
    assert old.stop == ""


def test_a_removed_node_that_returns_stops(node_kind: Program) -> None:
    network = founded(node_kind)
    old = network.leader().followers()[0]
    crash_and_wait(network, old)
    network.replace(old.slot, 777)
    network.run(12 * SECOND)
    network.assert_replicas_agree()
    network.hosts.append(old)
    network.by_id[old.node_id] = old
    old.begin()
    network.heal()
    network.run(2 * SECOND)
    assert "removed" in old.stop
    assert network.hosts[old.slot].node.raft.is_voter


def test_a_removed_node_that_gets_a_snapshot_stops_too(node_kind: Program) -> None:
    """A removed node shuts down even if it only learns of its removal from a snapshot.

    Snapshots don't list former members, so the node must notice that it is no longer in the member
    list.
    """
    network = founded(node_kind, policy=SnapshotPolicy(entries=8, trailing=1))
    old = network.leader().followers()[0]
    crash_and_wait(network, old)
    network.replace(old.slot, 777)
    network.run(12 * SECOND)
    for client in range(1, 8):
        acquire_key(network, client)
    network.assert_replicas_agree()
    network.hosts.append(old)
    network.by_id[old.node_id] = old
    old.begin()
    network.heal()
    network.run(2 * SECOND)
    assert old.disk.snapshot is not None
    assert "removed" in old.stop


def test_a_learner_is_promoted_by_the_next_leader(node_kind: Program) -> None:
    """Learners aren't in the log, so each new leader must find them among its connections."""
    network = founded(node_kind)
    old = network.leader().followers()[0]
    crash_and_wait(network, old)
    new = network.replace(old.slot, 777)
    network.run(SECOND)
    leader = network.leader()
    (target,) = (host for host in leader.followers() if host is not new)
    assert not new.node.raft.is_voter
    assert leader.node.transfer(target.slot, network.now)
    leader.turn()
    network.run(SECOND)
    assert network.leader() is target
    kinds = [member.kind for member in target.node.cluster_status().members]
    assert kinds.count("learner") == 1
    network.run(15 * SECOND)
    assert new.node.raft.is_voter
    network.assert_replicas_agree()


def test_a_learner_whose_promotion_is_truncated_does_not_count_as_removed(
    node_kind: Program,
) -> None:
    """Only a committed change is final. A healthy new node would otherwise stop."""
    log, host = LeaderLog(vacant_slots=(0,)), ScriptedHost(node_kind)
    promotion = log.change_member(ADD, slot=0, node=NODE)
    host.receive(log.append(commit=promotion - 1))
    assert host.node.raft.is_voter
    next_log = LeaderLog(vacant_slots=(0,))
    noop = next_log.begin_term(3)
    host.receive(next_log.append(after=noop - 1, commit=noop))
    assert not host.node.raft.is_voter
    assert not host.stop_reason


def test_new_limits_do_not_apply_during_a_term(node_kind: Program) -> None:
    """REQ-LEAD-AGREE: limits that bypassed the log would let the replicas differ."""
    network = founded(node_kind, limits=replace(Limits(), max_lease_ms=5000))
    leader = network.leader()
    peered, _ = leader.welcome(client=1)
    for host in network.hosts:
        host.node.serving.configure(
            replace(Limits(), max_lease_ms=1000), (Named("test", SECRET),), network.now
        )
    leader.request(peered, "acquire", request_id=1, wait_ms=0, lease_ms=5000, key=b"k")
    network.settle()
    granted(peered.take())
    network.run(200 * MS)
    network.assert_replicas_agree()


def test_empty_nodes_join_one_that_was_restored(node_kind: Program) -> None:
    """A node restored from a backup forms a single-node cluster that others can join."""
    source = Network(node_kind, size=1)
    source.connect()
    source.run(6 * SECOND)
    token = acquire_key(source, client=1)
    replica = source.hosts[0].node.replica
    network = Network(node_kind, size=3)
    restored = network.hosts[1]
    members = ((restored.slot, restored.node_id),)
    meta = Snapshot(
        replica.index,
        replica.term,
        replica.stamp,
        Configuration(OTHER_CLUSTER_ID, members, network.size),
    )
    restored.disk.snapshot = meta
    restored.disk.file = snapshot_file.encode(meta, replica.dump())
    restored.disk.hard_state = HardState(replica.term, None)
    restored.begin()
    restored.turn()
    network.run(SECOND)
    assert network.leader() is restored
    _, welcome = restored.welcome(client=1)
    assert welcome["role"] == c.ROLE_LEADER
    network.heal()
    network.run(SECOND)
    network.connect()
    network.run(SECOND)
    network.assert_replicas_agree()
    assert all(host.node.raft.is_voter for host in network.hosts)
    table = network.hosts[0].node.table
    assert (table.counts().tickets, table.tokens([b"key 1"])) == (1, {b"key 1": token})
    network.crash(restored)
    network.run(2 * SECOND)
    assert network.leader() is not restored


def test_the_first_cluster_that_a_node_meets_is_stored_once(node_kind: Program) -> None:
    """The stored id keeps the node from founding a second cluster after a restart."""
    host, stored = ScriptedHost(node_kind), []
    host.store_cluster_id = stored.append
    host.node.peer_up(hello(slot=1), host.now)
    host.settle()
    assert stored == []
    host.node.peer_up(hello(slot=2, cluster_id=OTHER_CLUSTER_ID, is_empty=False), host.now)
    host.settle()
    assert stored == [OTHER_CLUSTER_ID]
    host.node.peer_up(hello(slot=1, cluster_id=OTHER_CLUSTER_ID, is_empty=False), host.now)
    host.settle()
    assert stored == [OTHER_CLUSTER_ID]


def test_a_node_disconnects_the_peers_that_cannot_read_its_log(node_kind: Program) -> None:
    """REQ-UPGRADE-NEVERBACK: an old peer would acknowledge entries that it can't apply."""
    host = ScriptedHost(node_kind, slot=1)
    host.node.peer_up(hello(slot=0), host.now)
    host.node.peer_up(hello(slot=2, versions=(1, 1)), host.now)
    host.settle()
    assert not host.disconnected
    members = Configuration(OTHER_CLUSTER_ID, members=((0, 100), (1, 101), (2, 7)), slots=3)
    host.node.found(
        Found(sender=100, to=101, entry=founding_entry(members, TABLE_VERSION)), host.now
    )
    host.settle()
    assert host.disconnected == [102]


@pytest.mark.parametrize(
    "peers",
    [
        pytest.param([hello(slot=2, is_empty=False)], id="has voted"),
        pytest.param([hello(slot=2), hello(slot=2, node_id=7)], id="two in one slot"),
    ],
)
def test_no_cluster_is_founded_unless_each_slot_has_one_empty_node(
    node_kind: Program, peers: list[PeerHello]
) -> None:
    """The founder can't tell which of two nodes the operator means, or what a used one holds."""
    host = ScriptedHost(node_kind)
    for peer in (hello(slot=1), *peers):
        host.node.peer_up(peer, host.now)
    host.settle()
    assert host.node.hello().is_empty


def test_a_voter_stops_only_when_its_removal_is_committed(node_kind: Program) -> None:
    """The next leader may undo the removal, and the cluster then needs this node's vote."""
    log, host = LeaderLog(), ScriptedHost(node_kind)
    host.receive(log.append(commit=2))
    removal = log.change_member(REMOVE, slot=0, node=NODE)
    host.receive(log.append(after=2, commit=2))
    assert not host.node.raft.is_voter
    assert not host.stop_reason
    host.receive(log.append(after=removal, commit=removal))
    assert "removed" in host.stop_reason


def test_a_node_that_restarts_with_its_removal_in_the_log_stops(node_kind: Program) -> None:
    """This process has never been a voter, so it could mistake itself for a learner."""
    log = LeaderLog()
    removal = log.change_member(REMOVE, slot=0, node=NODE)
    host = ScriptedHost(node_kind, log=log.entries)
    assert not host.stop_reason
    host.receive(log.append(after=removal, commit=removal))
    assert "removed" in host.stop_reason


@pytest.mark.parametrize(
    ("cluster_id", "may_join"),
    [(b"", True), (OTHER_CLUSTER_ID, False)],
    ids=["no cluster", "another"],
)
def test_a_node_of_another_cluster_does_not_become_a_learner(
    node_kind: Program, cluster_id: bytes, may_join: bool
) -> None:
    """Raft compares only indexes and terms, so it could take that node's log for its own."""
    leader = ScriptedHost(node_kind, log=LeaderLog(vacant_slots=(1, 2)).entries)
    leader.node.peer_up(hello(slot=2, cluster_id=cluster_id), leader.now)
    leader.now += 100 * MS
    leader.settle()
    assert any(message.to == THIRD for message in leader.take_sent()) == may_join


def test_leadership_is_not_transferred_to_a_vacant_slot(node_kind: Program) -> None:
    """The leader must not choose another node than the one that the operator has named."""
    log = LeaderLog(vacant_slots=(2,))
    leader = elect_leader([ScriptedHost(node_kind, slot=slot, log=log.entries) for slot in (0, 1)])
    assert not leader.node.transfer(slot=2, now_ns=leader.now)
    assert leader.node.transfer(slot=None, now_ns=leader.now)


def test_the_status_shows_vacant_slots(node_kind: Program) -> None:
    status = ScriptedHost(
        node_kind, log=LeaderLog(vacant_slots=(1, 2)).entries
    ).node.cluster_status()
    assert [member.kind for member in status.members] == ["voter", "vacant", "vacant"]
