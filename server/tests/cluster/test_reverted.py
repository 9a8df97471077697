"""Tests that a follower whose disk was set back to an older copy never counts again."""

from __future__ import annotations

from copy import deepcopy

import pytest
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.raft.core import Raft
from ticketing_server.raft.messages import AppendReply, Heartbeat, Message, VoteRequest

from tests.cluster.node_network import MS, SECOND, Host, Network, founded, granted


def grant(network: Network, count: int, client: int = 1) -> None:
    host = network.leader()
    peered, _ = host.welcome(client)
    for number in range(1, count + 1):
        key = b"%d of %d" % (number, client)
        host.request(peered, "acquire", request_id=number, wait_ms=0, lease_ms=600_000, key=key)
        network.run(10 * MS)
        granted(peered.take())


def revert(network: Network, *, entries_while_down: int = 0) -> Host:
    """Stop a follower, and give it a disk that lacks entries which it has acknowledged."""
    host = network.leader().followers()[0]
    copy = deepcopy(host.disk)
    grant(network, 3)
    network.crash(host)
    host.disk = copy
    grant(network, entries_while_down, client=2)
    return host


def answers(host: Host, message: Message) -> bool:
    host.network.messages.clear()
    host.node.step(message, host.now)
    host.turn()
    host.sync()
    return bool(host.network.messages)


@pytest.mark.parametrize("entries_while_down", [0, 60])
def test_it_stops_votes_no_more_and_can_be_replaced(entries_while_down: int) -> None:
    network = founded(policy=SnapshotPolicy(entries=25, trailing=4))
    leader = network.leader()
    host = revert(network, entries_while_down=entries_while_down)
    network.start(host)
    network.run(SECOND)
    assert "older copy" in host.stop
    assert host.is_retired
    term = leader.node.raft.term + 1
    assert not answers(
        host, VoteRequest(leader.node_id, host.node_id, term, False, 999, term, True)
    )

    network.crash(host)
    new = network.replace(host.slot, 999)
    network.run(11 * SECOND)
    network.crash(next(other for other in leader.followers() if other is not new))
    grant(network, 1, client=3)


def test_a_copy_from_an_earlier_term_is_recognised_even_if_its_log_is_longer() -> None:
    network = founded()
    old = network.leader()
    peered, _ = old.welcome()
    network.settle()
    network.isolate(old, is_noticed=False)
    for number in range(1, 20):
        old.request(peered, "acquire", request_id=number, wait_ms=0, lease_ms=9_000, key=b"k")
        network.run(5 * MS)
    copy = deepcopy(old.disk)
    network.run(2 * SECOND)
    network.heal()
    network.run(SECOND)
    assert max(copy.entries) > network.leader().node.raft.commit
    network.crash(old)
    old.disk = copy
    network.start(old)
    network.run(SECOND)
    assert old.is_retired
    assert old.node.table.counts().tickets == 0


@pytest.mark.parametrize("understands", [True, False])
def test_the_leader_recognises_a_follower_that_does_not_notice(
    understands: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node of the first release neither notices nor understands the leader's message."""
    network = founded()
    leader = network.leader()
    host = revert(network)
    step = Raft.step

    def unaware(raft: Raft, message: Message, now_ns: int) -> None:
        if raft is host.node.raft and isinstance(message, Heartbeat):
            message = Heartbeat(message.sender, message.to, message.term, 0, message.round)
        if understands or type(message).__name__ != "Reverted":
            step(raft, message, now_ns)

    monkeypatch.setattr(Raft, "step", unaware)
    network.start(host)
    network.run(2 * SECOND)
    assert leader.node.raft.peers[host.node_id].match == 0
    assert host.is_retired == understands
    assert host.node.cluster_status().leader_slot is None
    network.crash(next(other for other in leader.followers() if other is not host))
    network.run(SECOND)
    assert leader.node.raft.role != "leader"


def test_a_rejection_that_was_overtaken_proves_nothing() -> None:
    network = founded()
    leader = network.leader()
    host = leader.followers()[0]
    raft = leader.node.raft
    round_ = raft.peers[host.node_id].round
    leader.welcome()
    network.settle()
    index = raft.peers[host.node_id].match
    late = AppendReply(host.node_id, leader.node_id, raft.term, False, index, 1, 1, round_)
    leader.node.step(late, network.now)
    network.run(SECOND)
    assert raft.peers[host.node_id].match >= index
    assert not host.stop
