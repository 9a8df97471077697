"""Tests that a node with a full disk can vote, but can't lead or accept new entries."""

import pytest
from ticketing_server.raft.messages import (
    BATCH,
    AppendReply,
    Entry,
    HeartbeatReply,
    InstallSnapshot,
    Snapshot,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from ticketing_server.raft.state import CANDIDATE, FOLLOWER, LEADER
from ticketing_server.raft.timing import MS

from tests.raft.peer_messages import append, heartbeat, vote_request
from tests.raft.single_node import ALONE, CLUSTER, SECOND, founded, leading, sync

pytestmark = pytest.mark.usefixtures("both_cores")


def test_a_leader_with_a_full_disk_steps_down_unless_it_is_the_only_node() -> None:
    """Another node can serve instead. A single server refuses proposals until it has space."""
    node = leading()
    node.disk_full(is_full=True, now_ns=400 * MS)
    assert node.role == FOLLOWER
    alone = founded(ALONE)
    alone.tick(now_ns=0)
    sync(alone, now_ns=0)
    assert alone.may_propose
    alone.disk_full(is_full=True, now_ns=0)
    assert alone.role == LEADER
    assert alone.propose(b"x", now_ns=0) is None
    alone.disk_full(is_full=False, now_ns=0)
    assert alone.propose(b"x", now_ns=0) == 3


def test_a_node_with_a_full_disk_does_not_campaign_even_in_a_transfer() -> None:
    """If it won, the cluster would have a leader that can't log any request."""
    node = founded(CLUSTER)
    node.disk_full(is_full=True, now_ns=0)
    for now in range(0, 3000, 50):
        node.tick(now * MS)
    node.step(heartbeat(sender=2, term=2), 3 * SECOND)
    node.step(TimeoutNow(sender=2, to=1, term=2), 3 * SECOND)
    assert node.role == FOLLOWER
    assert not any(isinstance(m, VoteRequest) for m in node.take(3 * SECOND).now)
    node.disk_full(is_full=False, now_ns=3 * SECOND)
    node.step(TimeoutNow(sender=2, to=1, term=2), 3 * SECOND)
    assert node.role == CANDIDATE
    alone = founded(ALONE)
    alone.disk_full(is_full=True, now_ns=0)
    alone.tick(now_ns=0)
    assert alone.role == FOLLOWER
    assert alone.wake_ns() is None
    alone.disk_full(is_full=False, now_ns=0)
    assert alone.wake_ns() == 0


def test_a_candidate_becomes_a_follower_when_its_disk_fills() -> None:
    node = founded(CLUSTER)
    node.step(heartbeat(sender=2, term=2), SECOND)
    node.step(TimeoutNow(sender=2, to=1, term=2), SECOND)
    assert node.role == CANDIDATE
    node.disk_full(is_full=True, now_ns=SECOND)
    assert node.role == FOLLOWER


def test_a_follower_with_a_full_disk_answers_heartbeats_but_takes_no_entries() -> None:
    """It still supports the leader lease, but must not acknowledge what it can't store."""
    node = founded(CLUSTER)
    node.disk_full(is_full=True, now_ns=SECOND)
    entry = Entry(index=2, term=2, kind=BATCH, stamp=5, payload=b"")
    node.step(append(term=2, prev_index=1, prev_term=1, entries=(entry,), commit=1), SECOND)
    snapshot = Snapshot(index=9, term=2, stamp=9, configuration=CLUSTER)
    node.step(InstallSnapshot(sender=3, to=1, term=2, snapshot=snapshot, round=1), SECOND)
    node.step(heartbeat(sender=2, term=2, commit=1), SECOND)
    effects = node.take(SECOND)
    assert [type(message) for message in effects.now] == [HeartbeatReply]
    assert node.log.last_index == 1
    assert node.leader == 2
    # The node may still acknowledge entries that it already has.
    node.step(append(term=2, prev_index=1, prev_term=1, entries=(), commit=1), SECOND)
    sync_and_replies = node.take(SECOND)
    answers = [*sync_and_replies.now, *sync_and_replies.after_sync]
    assert [(m.accepted, m.index) for m in answers if isinstance(m, AppendReply)] == [(True, 1)]
    node.disk_full(is_full=False, now_ns=SECOND)
    node.step(append(term=2, prev_index=1, prev_term=1, entries=(entry,), commit=1), SECOND)
    assert node.log.last_index == 2


def test_a_node_with_a_full_disk_still_votes() -> None:
    """The others may need its vote for a majority, so the store reserves space for votes."""
    node = founded(CLUSTER)
    node.disk_full(is_full=True, now_ns=SECOND)
    node.step(vote_request(sender=2, term=2, last_index=1, last_term=1), SECOND)
    effects = node.take(SECOND)
    assert effects.save is not None
    (reply,) = [*effects.now, *effects.after_sync]
    assert isinstance(reply, VoteReply)
    assert reply.granted
