"""Tests the founding of a cluster with a restart grace, which begins with a snapshot."""

import pytest
from ticketing_server.cluster.founding import paused_start
from ticketing_server.cluster.replica import Replica
from ticketing_server.peers.messages import CardExtras
from ticketing_server.protocol.limits import TABLE_VERSION
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import FOUNDING_TERM
from ticketing_server.raft.messages import InstallSnapshot
from ticketing_sim.program import Program

from tests.cluster.node_network import SECOND
from tests.cluster.peer_messages import (
    CLUSTER,
    LEADER,
    NODE,
    OTHER_CLUSTER_ID,
    THIRD,
    LeaderLog,
    hello,
)
from tests.cluster.scripted_host import ScriptedHost


def founding_snapshot(founders: Configuration) -> tuple[InstallSnapshot, bytes]:
    meta, file = paused_start(founders, TABLE_VERSION, grace_ms=1_000)
    return InstallSnapshot(sender=LEADER, to=NODE, term=FOUNDING_TERM, snapshot=meta, round=0), file


def pause_ns(host: ScriptedHost) -> int | None:
    return Replica.load(host.node.replica.dump()).table.grants_held_until


@pytest.mark.parametrize(("own_ms", "peers_ms"), [(9_000, 4_000), (0, 9_000)])
def test_the_founder_takes_the_longest_grace_and_sends_it_as_a_snapshot(
    node_kind: Program, own_ms: int, peers_ms: int
) -> None:
    """With a shorter pause, the new cluster could grant keys that the lost one's clients hold."""
    host = ScriptedHost(node_kind, restart_grace_ms=own_ms)
    host.node.peer_up(hello(slot=1), host.now)
    host.node.peer_up(hello(slot=2, extras=CardExtras(restart_grace_ms=peers_ms)), host.now)
    host.settle()
    assert pause_ns(host) == 9 * SECOND
    offers = [(message.to, message.term, message.snapshot) for message in host.take_sent()]
    assert offers == [(peer, FOUNDING_TERM, host.store.snapshot) for peer in (LEADER, THIRD)]


def test_a_member_stores_the_pause_and_ignores_a_repeated_offer(node_kind: Program) -> None:
    """Term 1 has no leader, so the member must not follow the sender or answer it."""
    host = ScriptedHost(node_kind)
    host.receive(*founding_snapshot(CLUSTER))
    assert pause_ns(host) == SECOND
    host.restart()
    host.receive(*founding_snapshot(CLUSTER))
    assert pause_ns(host) == SECOND
    assert host.take_sent() == []


def test_a_founding_snapshot_with_another_node_in_this_slot_is_ignored(node_kind: Program) -> None:
    """The node's settings and its cluster would disagree about which slot it holds."""
    host = ScriptedHost(node_kind)
    host.receive(*founding_snapshot(CLUSTER._replace(members=((0, 7), (1, LEADER), (2, NODE)))))
    assert host.node.hello().is_empty


def test_a_node_that_has_met_another_cluster_ignores_a_founding_snapshot(
    node_kind: Program,
) -> None:
    """The first cluster may still be serving, and both would grant the same keys."""
    host = ScriptedHost(node_kind, cluster_id=OTHER_CLUSTER_ID)
    host.receive(*founding_snapshot(CLUSTER))
    assert host.node.hello().is_empty


def test_a_node_with_a_log_ignores_a_founding_snapshot(node_kind: Program) -> None:
    """The snapshot would replace entries that the node has acknowledged."""
    host = ScriptedHost(node_kind, log=LeaderLog().entries)
    host.receive(*founding_snapshot(CLUSTER))
    assert host.node.raft.log.last_index == 2
    assert pause_ns(host) is None


def test_a_later_snapshot_is_not_offered_as_the_founding_one(node_kind: Program) -> None:
    """Only a leader may send it, because only a leader can tell that a member has lost its log."""
    host = ScriptedHost(node_kind)
    host.receive(*LeaderLog().snapshot(index=2))
    host.take_sent()
    host.node.peer_up(hello(slot=2), host.now)
    host.settle()
    assert host.take_sent() == []
