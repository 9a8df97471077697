"""Tests the alarm after a majority was set back, reused a term, and then elected a leader again.

The healthy follower has term 3 up to index 258. The majority has another term 3 up to index 58, and
term 4 up to index 71. See "A leader that lacks a committed entry" and "Comparing replicas" in
spec/FORMATS.md. Without an alarm, nobody would learn that held keys are being granted again.
"""

import pytest
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.raft.timing import Windows
from ticketing_server.storage import stop_files
from ticketing_sim.program import Program

from tests.cluster.node_network import MS, SECOND
from tests.cluster.peer_messages import LeaderLog
from tests.cluster.scripted_host import ScriptedHost, elect_leader, run_together


def healthy_follower(node_kind: Program) -> ScriptedHost:
    log = LeaderLog()
    log.begin_term(3)
    log.grant(b"key")
    log.fill_to(258)
    host = ScriptedHost(node_kind, policy=SnapshotPolicy(trailing=0))
    host.receive(log.append(commit=258))
    host.take_sent()
    return host


def set_back_majority(node_kind: Program) -> tuple[ScriptedHost, ScriptedHost]:
    """Return the leader of term 4, and its follower."""
    log = LeaderLog()
    log.begin_term(3)
    log.fill_to(57)
    log.grant(b"key")
    hosts = [ScriptedHost(node_kind, slot=slot, log=log.entries) for slot in (1, 2)]
    leader = elect_leader(hosts)
    # While a lease runs, the leader adds an entry every second.
    for _ in range(30):
        if leader.node.replica.index < 71:
            run_together(hosts, 500 * MS)
    assert (leader.node.raft.term, leader.node.raft.log.last_index) == (4, 71)
    hosts.remove(leader)
    return leader, hosts[0]


@pytest.mark.parametrize("is_compacted", [False, True], ids=["whole log", "compacted log"])
@pytest.mark.parametrize("reaches_term_4", [False, True], ids=["difference", "conflict"])
def test_the_loss_is_reported_when_the_healthy_follower_returns(
    node_kind: Program, reaches_term_4: bool, is_compacted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The follower sees a conflict only if the leader's first `Append` reaches term 4.

    Otherwise, it accepts index 258 again and again, and only the leader can notice the loss.
    """
    windows = Windows() if reaches_term_4 else Windows(append_bytes=1_000)
    monkeypatch.setattr(f"{node_kind.start_node.__module__}.WINDOWS", windows)
    healthy = healthy_follower(node_kind)
    if is_compacted:
        healthy.node.request_snapshot()
        healthy.settle()
        assert healthy.node.raft.log.base_index == 258
    leader, follower = set_back_majority(node_kind)
    run_together([healthy, leader, follower], SECOND)
    if reaches_term_4:
        assert healthy.stop_file == stop_files.CONFLICT
    else:
        assert leader.differences > 0
        assert not healthy.stop_reason
    assert (healthy.node.raft.log.last_index, healthy.node.raft.log.last_term) == (258, 3)


def test_checksums_reveal_the_loss_if_the_healthy_follower_has_restarted(
    node_kind: Program,
) -> None:
    """The commit index isn't stored, so this follower lets the leader overwrite its log.

    It keeps its own entries up to index 58, which differ from the leader's.
    """
    healthy = healthy_follower(node_kind)
    healthy.restart()
    leader, follower = set_back_majority(node_kind)
    run_together([healthy, leader, follower], SECOND)
    replica = leader.node.replica
    healthy.node.peer_applied(leader.settings.slot, replica.index, replica.checksum)
    run_together([healthy, leader, follower], 200 * MS)
    assert healthy.differences == 1
