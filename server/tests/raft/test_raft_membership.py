"""Tests configurations, learners and the replacement of a silent member."""

import pytest
from ticketing_server.raft.configuration import (
    Configuration,
    History,
    encode_founding,
    encode_member,
)
from ticketing_server.raft.core import Raft
from ticketing_server.raft.messages import ADD, FOUND, REMOVE, Entry
from ticketing_server.raft.state import LEADER
from ticketing_server.raft.timing import MS

from tests.raft.peer_messages import acceptance, append, heartbeat
from tests.raft.single_node import ALONE, CLUSTER, elect, founded, leading, run_leader

pytestmark = pytest.mark.usefixtures("both_cores")


def with_learner() -> Raft:
    """Return node 1 as the leader of a cluster in which node 3 is unresponsive.

    Node 13 has joined as a learner to replace node 3.
    """
    node = leading()
    node.join(node=13, slot=2, now_ns=410 * MS)
    node.step(acceptance(sender=13, term=2, index=2), 410 * MS)
    return node


def test_a_configuration_keeps_one_node_per_slot_and_is_founded_complete() -> None:
    """A node in two slots, or two nodes in one, would distort the majority."""
    fewer = CLUSTER.without(slot=2, node=3)
    assert (fewer.voters, fewer.majority, fewer.holder(slot=2)) == ({1, 2}, 2, None)
    assert CLUSTER.without(slot=2, node=9) == CLUSTER
    assert fewer.with_member(slot=2, node=13).voters == {1, 2, 13}
    for slot, node in ((2, 13), (4, 1)):
        with pytest.raises(ValueError, match=f"slot {slot} or node {node} is already in"):
            CLUSTER.with_member(slot, node)
    with pytest.raises(ValueError, match="cluster id must have 16 bytes"):
        encode_founding(Configuration(b"abc", ()))
    with pytest.raises(ValueError, match="don't fill slots 0 to 2"):
        encode_founding(fewer)


def test_truncating_the_log_undoes_its_membership_changes() -> None:
    """A node uses the latest configuration in its log (Raft §6), or else the snapshot's."""
    history = History(base_index=0, base=Configuration())
    history.push(index=1, configuration=CLUSTER)
    history.push(index=5, configuration=ALONE)
    assert (history.at(4), history.now, history.changed_at) == (CLUSTER, ALONE, 5)
    history.compact(3)
    history.truncate(4)
    assert (history.now, history.changed_at) == (CLUSTER, 3)
    history.truncate(1)
    assert history.now == CLUSTER


def test_an_added_member_is_a_voter_before_its_entry_is_committed() -> None:
    """A node uses the latest configuration in its log, committed or not (Raft §6).

    Otherwise, a node that learns of commits late could count on an outdated majority.
    """
    node = founded(ALONE)
    addition = Entry(index=2, term=2, kind=ADD, stamp=0, payload=encode_member(slot=1, node=2))
    node.step(append(term=2, prev_index=1, prev_term=1, entries=(addition,), commit=1), now_ns=0)
    assert node.configuration.voters == {1, 2}


def test_a_node_stops_being_a_voter_at_once_but_is_removed_only_on_commit() -> None:
    """A removed node exits, which would be too early while a new leader can undo the removal."""
    node = founded(CLUSTER)
    removal = Entry(index=2, term=2, kind=REMOVE, stamp=0, payload=encode_member(slot=0, node=1))
    node.step(append(term=2, prev_index=1, prev_term=1, entries=(removal,), commit=1), now_ns=0)
    assert not node.is_voter
    assert not node.is_removed
    node.step(heartbeat(sender=2, term=2, commit=2, round=2), now_ns=0)
    assert node.is_removed
    assert node.wake_ns() is None


def test_only_learners_can_join_and_leave() -> None:
    """Only a leader accepts a learner, which needs an existing slot and an id that no voter has.

    A voter that disconnects stays a peer, because it still counts towards the majority.
    """
    node = leading()
    assert node.join(node=13, slot=2, now_ns=410 * MS)
    assert not founded(CLUSTER).join(node=13, slot=2, now_ns=0)
    assert not node.join(node=14, slot=3, now_ns=410 * MS)
    assert not node.join(node=2, slot=2, now_ns=410 * MS)
    node.leave(13)
    node.leave(2)
    assert sorted(node.peers) == [2, 3]


def test_a_silent_member_is_removed_only_while_a_majority_of_the_others_answers() -> None:
    """Node 3 is due for removal at 10.4 s, but without node 2 that change couldn't commit."""
    node = with_learner()
    run_leader(node, until_ms=9_950, answering=(2, 13))
    run_leader(node, until_ms=10_500, answering=(13,))
    assert node.role == LEADER
    assert node.configuration == CLUSTER
    run_leader(node, until_ms=10_600, answering=(2, 13))
    assert node.configuration.voters == {1, 2}
    assert 3 not in node.peers


def test_a_learner_is_added_only_after_the_removal_is_committed() -> None:
    """Two changes at once could give the old and the new voters majorities that don't overlap.

    The learner's own acknowledgement doesn't help to commit the removal.
    """
    node = with_learner()
    run_leader(node, until_ms=12_000, answering=(2, 13))
    assert node.configuration.voters == {1, 2}
    node.step(acceptance(sender=13, term=2, index=3), 12_000 * MS)
    run_leader(node, until_ms=12_100, answering=(2, 13))
    assert node.commit == 2
    node.step(acceptance(sender=2, term=2, index=3), 12_100 * MS)
    run_leader(node, until_ms=12_200, answering=(2, 13))
    assert (node.commit, node.configuration.voters) == (3, {1, 2, 13})


def test_a_learner_replaces_no_member_until_it_has_caught_up() -> None:
    """A new voter that lacks the log could hold up commits until it has received it (Raft §6)."""
    node = leading()
    node.join(node=13, slot=2, now_ns=410 * MS)
    run_leader(node, until_ms=12_000, answering=(2, 13))
    assert node.configuration == CLUSTER


def test_a_leader_changes_no_member_before_its_noop_is_committed() -> None:
    """An earlier leader may have left an uncommitted change on another node.

    With both changes in effect, two majorities might have no node in common. Here, node 13 replaces
    node 3, so the first change is the removal of node 3. The no-op has index 2.
    """
    node = founded(CLUSTER)
    node.step(heartbeat(sender=2, term=1, commit=1), now_ns=0)
    elect(node)
    node.join(node=13, slot=2, now_ns=410 * MS)
    node.step(acceptance(sender=13, term=2, index=2), 410 * MS)
    run_leader(node, until_ms=12_000, answering=(2, 13))
    assert (node.commit, node.configuration) == (1, CLUSTER)
    node.step(acceptance(sender=2, term=2, index=2), 12_000 * MS)
    run_leader(node, until_ms=12_100, answering=(2, 13))
    assert node.configuration.voters == {1, 2}


@pytest.mark.parametrize(
    ("kind", "payload", "problem"),
    [
        pytest.param(ADD, bytes(8), "a member must have 9 bytes", id="short member"),
        pytest.param(REMOVE, bytes(10), "a member must have 9 bytes", id="long member"),
        pytest.param(FOUND, bytes(7), "a whole number of members", id="short cluster id"),
        pytest.param(
            FOUND, encode_founding(CLUSTER)[:-1], "a whole number of members", id="short founder"
        ),
    ],
)
def test_a_membership_entry_of_the_wrong_size_is_an_error(
    kind: int, payload: bytes, problem: str
) -> None:
    """A node that guessed at the members could count another majority than its peers."""
    node = founded(CLUSTER)
    entry = Entry(index=2, term=2, kind=kind, stamp=0, payload=payload)
    with pytest.raises(ValueError, match=problem):
        node.step(append(term=2, prev_index=1, prev_term=1, entries=(entry,)), now_ns=0)


@pytest.mark.parametrize(("slot", "node_id"), [(1, 9), (3, 2)], ids=["slot", "node"])
def test_adding_a_slot_or_a_node_twice_is_an_error(slot: int, node_id: int) -> None:
    """With a voter too many, two majorities might not overlap."""
    node = founded(CLUSTER)
    entry = Entry(index=2, term=2, kind=ADD, stamp=0, payload=encode_member(slot, node_id))
    with pytest.raises(ValueError, match="already in the configuration"):
        node.step(append(term=2, prev_index=1, prev_term=1, entries=(entry,)), now_ns=0)
