"""Tests how a leader and a follower notice that the follower has lost synced entries."""

import pytest
from ticketing_server.raft.messages import Reverted
from ticketing_server.raft.timing import MS

from tests.raft.peer_messages import acceptance, heartbeat, rejection
from tests.raft.single_node import CLUSTER, founded, leading, sync

pytestmark = pytest.mark.usefixtures("both_cores")


def test_a_leader_stops_counting_a_follower_that_rejects_what_it_has_acknowledged() -> None:
    """The follower may have forgotten a vote too, so the leader tells it to stop."""
    node = leading()
    now_ns = 450 * MS
    node.tick(now_ns)
    node.step(rejection(sender=3, term=2, index=2, round=2), now_ns)
    node.propose(b"", now_ns)
    sync(node, now_ns)
    node.step(acceptance(sender=3, term=2, index=3, round=2), now_ns)
    assert node.commit == 2
    node.tick(500 * MS)
    assert [type(it) for it in node.take(500 * MS).now if it.to == 3] == [Reverted]


@pytest.mark.parametrize(
    ("term", "commit", "is_reverted"),
    [
        pytest.param(2, 1, False, id="nothing is lost"),
        pytest.param(2, 2, True, id="an entry is lost"),
        pytest.param(3, 1, True, id="the term is lost"),
        pytest.param(1, 2, False, id="the leader is stale"),
    ],
)
def test_a_follower_stops_if_a_current_heartbeat_commits_what_it_has_lost(
    term: int, commit: int, is_reverted: bool
) -> None:
    """A heartbeat commits only what the follower has acknowledged in the leader's term.

    A stale one proves nothing, because a later leader may have shortened the log.
    """
    node = founded(CLUSTER)
    node.step(heartbeat(sender=2, term=2), now_ns=0)
    node.step(heartbeat(sender=2, term=term, commit=commit), now_ns=0)
    assert node.is_reverted == is_reverted


@pytest.mark.parametrize(("compacted", "needs_snapshot"), [(2, False), (3, True)])
def test_a_returning_follower_must_answer_a_heartbeat_before_it_gets_a_snapshot(
    compacted: int, needs_snapshot: bool
) -> None:
    """A snapshot would hide that it has lost entries."""
    node = leading()
    now_ns = 400 * MS
    node.propose(b"", now_ns)
    node.step(acceptance(sender=2, term=2, index=3), now_ns)
    sync(node, now_ns)
    node.compact(compacted, trailing=0)
    node.reconnected(3)
    assert node.peers[3].paused == needs_snapshot
