"""Tests that a node is ready only while the cluster can rely on it."""

from __future__ import annotations

import pytest
from ticketing_server.cluster import readiness

from tests.cluster.node_network import MS, SECOND, founded


def test_a_replacement_is_not_ready_until_it_can_vote() -> None:
    network = founded()
    assert [host.node.readiness.why_not() for host in network.hosts] == [""] * 3
    old = network.leader().followers()[0]
    network.crash(old)
    new = network.replace(old.slot, 999)
    network.run(9 * SECOND)
    assert new.node.cluster_status().leader_slot is not None
    assert "has no vote" in new.node.readiness.why_not()
    network.run(2 * SECOND)
    assert new.node.readiness.why_not() == ""


def test_a_restarted_follower_is_not_ready_until_it_has_synced_what_it_missed() -> None:
    network = founded()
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


def test_a_follower_that_falls_far_behind_is_not_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "BEHIND_ENTRIES_MAX", 5)
    network = founded()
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


def test_a_follower_is_behind_until_it_has_what_it_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "BEHIND_ENTRIES_MAX", 5)
    network = founded()
    leader = network.leader()
    host = leader.followers()[0]
    network.isolate(host)
    for client in range(1, 10):
        leader.welcome(client)
        network.settle()
    reasons, turn = [], host.turn

    def watched_turn() -> None:
        turn()
        reasons.append(host.node.readiness.why_behind("the disk is full"))

    monkeypatch.setattr(host, "turn", watched_turn)
    network.heal()
    network.run(SECOND)
    assert "it is still catching up" in reasons
    assert (reasons[-1], host.node.replica.index) == ("", leader.node.replica.index)
