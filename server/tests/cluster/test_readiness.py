"""Tests that a node is ready only while the cluster can rely on it."""

import pytest
from ticketing_server.cluster import readiness
from ticketing_server.raft.messages import ADD
from ticketing_sim.program import Program
from ticketing_sim.python_node import PYTHON

from tests.cluster.marks import patches_the_server
from tests.cluster.node_network import MS, SECOND, Host, founded
from tests.cluster.peer_messages import NODE, LeaderLog
from tests.cluster.scripted_host import ScriptedHost


def why_behind(host: Host) -> str:
    if host.network.node_kind is PYTHON:
        return host.node.readiness.why_behind(host.node.serving.full_cause)
    return host.node.readiness.why_behind()


def test_a_replacement_is_not_ready_until_it_can_vote(node_kind: Program) -> None:
    """Otherwise, a rolling restart would stop the next node, and leave no majority."""
    network = founded(node_kind)
    assert [host.node.readiness.why_not() for host in network.hosts] == [""] * 3
    old = network.leader().followers()[0]
    network.crash(old)
    new = network.replace(old.slot, 999)
    network.run(9 * SECOND)
    assert new.node.cluster_status().leader_slot is not None
    assert "has no vote" in new.node.readiness.why_not()
    network.run(2 * SECOND)
    assert new.node.readiness.why_not() == ""


def test_a_restarted_follower_is_not_ready_until_it_has_synced_what_it_missed(
    node_kind: Program,
) -> None:
    """Until then, the leader can't commit a new entry with this follower alone."""
    network = founded(node_kind)
    leader = network.leader()
    host = leader.followers()[0]
    network.crash(host)
    leader.welcome()
    network.settle()
    host.syncs = False
    network.start(host)
    network.run(SECOND)
    assert "catching up" in host.node.readiness.why_not()
    host.sync()
    assert host.node.readiness.why_not() == ""


@patches_the_server
def test_a_follower_that_falls_far_behind_is_not_ready(
    node_kind: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A small lag is normal under load, and must not make readiness flicker."""
    monkeypatch.setattr(readiness, "BEHIND_ENTRIES_MAX", 5)
    network = founded(node_kind)
    leader = network.leader()
    host = leader.followers()[0]
    host.syncs = False
    reasons = []
    for client in range(1, 10):
        leader.welcome(client)
        network.run(100 * MS)
        reasons.append(host.node.readiness.why_not())
    assert reasons[:4] == [""] * 4
    assert "catching up" in reasons[-1]
    host.sync()
    assert host.node.readiness.why_not() == ""


@patches_the_server
def test_a_follower_is_behind_until_it_has_what_it_missed(
    node_kind: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(readiness, "BEHIND_ENTRIES_MAX", 5)
    network = founded(node_kind)
    leader = network.leader()
    host = leader.followers()[0]
    network.isolate(host)
    for client in range(1, 10):
        leader.welcome(client)
        network.settle()
    reasons, turn = [], host.turn

    def watched_turn() -> None:
        turn()
        reasons.append(why_behind(host))

    monkeypatch.setattr(host, "turn", watched_turn)
    network.heal()
    network.run(SECOND)
    assert "it is still catching up" in reasons
    assert (reasons[-1], host.node.replica.index) == ("", leader.node.replica.index)


def test_a_follower_is_not_ready_until_it_has_applied_all_that_is_committed(
    node_kind: Program,
) -> None:
    """Otherwise, a rolling restart would stop the next node while this one is still far behind."""
    log = LeaderLog()
    log.fill_to(9)
    host = ScriptedHost(node_kind, log=log.entries[:2])
    assert not host.node.is_ready
    host.receive(log.append(after=2, through=8, commit=9))
    assert host.node.replica.index == 8
    assert not host.node.is_ready
    host.receive(log.append(after=8, commit=9))
    assert host.node.is_ready


def test_a_follower_is_not_ready_until_its_leader_has_committed_in_its_term(
    node_kind: Program,
) -> None:
    """Raft, section 8: until then, the leader's commit index may be far too low."""
    log, host = LeaderLog(), ScriptedHost(node_kind)
    noop = log.begin_term(3)
    host.receive(log.append(commit=noop - 1))
    assert not host.node.is_ready
    host.receive(log.append(after=noop, commit=noop))
    assert host.node.is_ready


def test_a_new_voter_is_not_ready_until_its_promotion_is_committed(node_kind: Program) -> None:
    """The next leader could undo the promotion, and the cluster would be a voter short."""
    log, host = LeaderLog(vacant_slots=(0,)), ScriptedHost(node_kind)
    promotion = log.change_member(ADD, slot=0, node=NODE)
    host.receive(log.append(commit=promotion - 1))
    assert host.node.raft.is_voter
    assert not host.node.is_ready
    host.receive(log.append(after=promotion, commit=promotion))
    assert host.node.is_ready


def test_a_table_is_fit_for_a_backup_once_it_has_been_up_to_date(node_kind: Program) -> None:
    """An earlier backup could lack tickets that were granted long before it was taken."""
    log, host = LeaderLog(), ScriptedHost(node_kind)
    noop = log.begin_term(3)
    log.fill_to(9)
    host.receive(log.append(through=noop, commit=noop - 1))
    assert not host.node.readiness.has_been_current
    host.receive(log.append(after=noop, through=6, commit=7))
    assert not host.node.readiness.has_been_current
    host.receive(log.append(after=6, through=7, commit=7))
    assert host.node.readiness.has_been_current
    host.receive(log.append(after=7, through=8, commit=9))
    assert host.node.readiness.has_been_current


def test_a_follower_with_a_full_disk_counts_as_behind_and_its_leader_does_not(
    node_kind: Program,
) -> None:
    """Such a follower takes no entries, so its backup may be old although it sees no lag."""
    leader = founded(node_kind).leader()
    follower = leader.followers()[0]
    follower.node.disk_full(is_full=True, now_ns=follower.now)
    assert (why_behind(follower), why_behind(leader)) == ("the disk is full", "")
    assert leader.node.readiness.has_been_current


def test_a_leader_is_ready_only_while_a_majority_has_disk_space(node_kind: Program) -> None:
    network = founded(node_kind)
    leader = network.leader()
    one, other = leader.followers()
    one.node.disk_full(True, network.now)
    network.run(5 * SECOND)
    assert leader.node.readiness.why_not() == ""

    other.node.disk_full(True, network.now)
    network.run(2 * SECOND)
    assert leader.node.readiness.why_not() == "", "a snapshot may be about to free some space"
    network.run(2 * SECOND)
    assert "too few nodes have disk space" in leader.node.readiness.why_not()

    one.node.disk_full(False, network.now)
    network.run(200 * MS)
    assert leader.node.readiness.why_not() == ""


def test_a_leader_is_not_ready_with_one_follower_full_and_the_other_down(
    node_kind: Program,
) -> None:
    network = founded(node_kind)
    leader = network.leader()
    full, down = leader.followers()
    full.node.disk_full(True, network.now)
    network.crash(down)
    network.run(4 * SECOND)
    assert "too few nodes have disk space" in leader.node.readiness.why_not()
