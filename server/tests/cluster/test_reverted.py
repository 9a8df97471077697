"""Tests that a follower whose disk was set back to an older copy never counts again."""

from copy import deepcopy

import pytest
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.raft.core import Raft
from ticketing_server.raft.messages import (
    COPIED_TERM,
    AppendReply,
    Heartbeat,
    Message,
    Reverted,
    VoteRequest,
)
from ticketing_server.storage import stop_files
from ticketing_sim.program import Program

from tests.cluster.marks import patches_the_server
from tests.cluster.node_network import MS, SECOND, Host, Network, founded, granted
from tests.cluster.peer_messages import NODE, THIRD, LeaderLog
from tests.cluster.scripted_host import ScriptedHost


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
    grant(network, count=3)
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
def test_a_reverted_follower_stops_votes_no_more_and_can_be_replaced(
    node_kind: Program,
    entries_while_down: int,
) -> None:
    """Raft assumes stable storage. This node could elect a leader that lacks committed entries."""
    network = founded(node_kind, policy=SnapshotPolicy(entries=25, trailing=4))
    leader = network.leader()
    host = revert(network, entries_while_down=entries_while_down)
    network.start(host)
    network.run(SECOND)
    assert "older copy" in host.stop
    assert host.is_retired
    term = leader.node.raft.term + 1
    assert not answers(
        host,
        VoteRequest(
            sender=leader.node_id,
            to=host.node_id,
            term=term,
            pre=False,
            last_index=999,
            last_term=term,
            transfer=True,
        ),
    )

    network.crash(host)
    new = network.replace(host.slot, 999)
    network.run(11 * SECOND)
    network.crash(next(other for other in leader.followers() if other is not new))
    grant(network, count=1, client=3)


def test_a_copy_from_an_earlier_term_is_recognised_even_if_its_log_is_longer(
    node_kind: Program,
) -> None:
    """The copy has other entries in the place of those that the node has acknowledged."""
    network = founded(node_kind)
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


@patches_the_server
@pytest.mark.parametrize("understands", [True, False])
def test_the_leader_recognises_a_follower_that_does_not_notice(
    node_kind: Program, understands: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader must not count on the follower, even if its message has no effect there."""
    network = founded(node_kind)
    leader = network.leader()
    host = revert(network)
    step = Raft.step

    def unaware(raft: Raft, message: Message, now_ns: int) -> None:
        if raft is host.node.raft and isinstance(message, Heartbeat):
            message = Heartbeat(
                sender=message.sender,
                to=message.to,
                term=message.term,
                commit=0,
                round=message.round,
            )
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


def test_a_delayed_rejection_does_not_mark_a_follower_as_reverted(node_kind: Program) -> None:
    """The rejection is older than the acknowledgement, so it would retire a healthy node."""
    network = founded(node_kind)
    leader = network.leader()
    host = leader.followers()[0]
    raft = leader.node.raft
    round_ = raft.peers[host.node_id].round
    leader.welcome()
    network.settle()
    index = raft.peers[host.node_id].match
    late = AppendReply(
        sender=host.node_id,
        to=leader.node_id,
        term=raft.term,
        accepted=False,
        index=index,
        hint_index=1,
        hint_term=1,
        round=round_,
    )
    leader.node.step(late, network.now)
    network.run(SECOND)
    assert raft.peers[host.node_id].match >= index
    assert not host.stop


def test_a_node_that_has_run_twice_stops_as_copied(node_kind: Program) -> None:
    """FORMATS.md, "Copied nodes": two processes with one id could vote twice in a term."""
    host = ScriptedHost(node_kind, log=LeaderLog().entries)
    host.receive(Reverted(sender=THIRD, to=NODE, term=COPIED_TERM))
    assert host.stop_file == stop_files.COPIED
