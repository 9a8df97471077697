"""Tests when a node campaigns, when it votes, and to whom a leader hands over."""

import pytest
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import Raft, founding_entry
from ticketing_server.raft.messages import (
    NOOP,
    Entry,
    HardState,
    Snapshot,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from ticketing_server.raft.state import CANDIDATE, LEADER, PRE_CANDIDATE, Restored
from ticketing_server.raft.timing import MS

from tests.raft.peer_messages import acceptance, append, heartbeat, vote, vote_request
from tests.raft.single_node import CLUSTER, SECOND, founded, leading, start_node, sync

pytestmark = pytest.mark.usefixtures("both_cores")


def grants_vote(node: Raft, now_ms: int, *, transfer: bool = False) -> bool:
    """Request a vote from a node in term 1, and return whether the vote is granted."""
    node.step(
        vote_request(sender=2, term=2, last_index=9, last_term=1, transfer=transfer), now_ms * MS
    )
    effects = node.take(now_ms * MS)
    answers = [*effects.now, *effects.after_sync]
    assert isinstance(answers[0], VoteReply)
    return answers[0].granted


def vote_replies(node: Raft, now_ns: int) -> list[VoteReply]:
    effects = node.take(now_ns)
    return [m for m in (*effects.now, *effects.after_sync) if isinstance(m, VoteReply)]


def test_a_node_refuses_votes_for_400_ms_after_its_start_except_in_a_transfer() -> None:
    """It may have supported a leader lease just before it stopped, which must end first."""
    assert not grants_vote(founded(CLUSTER), now_ms=399)
    assert grants_vote(founded(CLUSTER), now_ms=399, transfer=True)
    assert grants_vote(founded(CLUSTER), now_ms=400)


def test_a_node_refuses_votes_for_400_ms_after_a_heartbeat_except_in_a_transfer() -> None:
    """Otherwise, a new leader could be elected while the old one still has the leader lease.

    In a transfer, the old leader has already stopped answering.
    """
    for now_ms, transfer, granted in ((999, False, False), (999, True, True), (1000, False, True)):
        node = founded(CLUSTER)
        node.step(heartbeat(sender=3, term=1), 600 * MS)
        node.take(600 * MS)
        assert grants_vote(node, now_ms, transfer=transfer) is granted


def test_a_node_votes_even_if_its_log_does_not_list_it_as_a_member() -> None:
    """Only a leader can send the entry that adds the node, and electing one may need its vote.

    The usual rules apply: no vote for an outdated log (Raft §5.4.1), and one vote per term (§5.2).
    The node doesn't campaign itself.
    """
    others = Configuration(CLUSTER.cluster_id, ((1, 2), (2, 3)), slots=3)
    snapshot = Snapshot(index=1, term=1, stamp=0, configuration=others)
    node = start_node(Restored(HardState(term=1), snapshot))
    assert not node.is_voter
    now = node.refuses_votes_until_ns
    node.step(vote_request(sender=2, term=3, last_index=0, last_term=0), now)
    assert [reply.granted for reply in vote_replies(node, now)] == [False]
    node.step(vote_request(sender=3, term=4, last_index=1, last_term=1), now)
    assert [reply.granted for reply in vote_replies(node, now)] == [True]
    node.step(vote_request(sender=2, term=4, last_index=9, last_term=3), now)
    assert [reply.granted for reply in vote_replies(node, now)] == [False]
    node.synced(node.saves.submitted, now)
    for later in range(now, now + SECOND, 50 * MS):
        node.tick(later)
    assert not node.take(now + SECOND).now


def test_a_node_refuses_a_vote_for_an_earlier_term() -> None:
    """The vote would count in the node's own term, in which the sender is no candidate."""
    node = start_node(Restored(HardState(term=3), entries=(founding_entry(CLUSTER),)))
    node.step(vote_request(sender=3, term=2, last_index=9, last_term=1), SECOND)
    assert [reply.granted for reply in vote_replies(node, SECOND)] == [False]
    assert (node.term, node.vote) == (3, None)


def test_a_node_refuses_a_vote_in_a_term_whose_leader_it_knows() -> None:
    """The candidate can't win, and a vote would make the node forget its leader."""
    node = founded(CLUSTER)
    node.step(heartbeat(sender=2, term=2), now_ns=0)
    node.step(vote_request(sender=3, term=2, last_index=9, last_term=1), SECOND)
    assert [reply.granted for reply in vote_replies(node, SECOND)] == [False]
    assert (node.leader, node.vote) == (2, None)


def test_a_second_leader_of_one_term_is_an_error() -> None:
    """A term has at most one leader (Raft §5.2), so a leader that meets another can't go on."""
    with pytest.raises(AssertionError, match="two leaders in term 2"):
        leading().step(heartbeat(sender=2, term=2), 410 * MS)


def test_a_node_whose_sync_hangs_stops_campaigning() -> None:
    """It stops asking for votes once a write has taken 800 ms, as it couldn't store its own."""
    node = founded(CLUSTER)
    entry = Entry(index=2, term=1, kind=NOOP, stamp=0, payload=b"")
    node.step(append(term=1, prev_index=1, prev_term=1, entries=(entry,)), now_ns=0)
    node.take(now_ns=0)
    for now in range(0, 850, 50):
        node.tick(now * MS)
    early_requests = [m for m in node.take(850 * MS).now if isinstance(m, VoteRequest)]
    for now in range(850, 3000, 50):
        node.tick(now * MS)
    assert early_requests
    assert node.take(3000 * MS).now == []


def test_a_follower_campaigns_sooner_if_it_loses_the_connection_to_its_leader() -> None:
    """The leader has probably crashed. Losing another peer must not shorten the timeout."""
    for lost_peer, timeout_max_ms in ((2, 500), (3, 800)):
        node = start_node(random_number=2**64 - 1)
        node.found(founding_entry(CLUSTER), now_ns=0)
        sync(node, now_ns=0)
        node.step(heartbeat(sender=2, term=2), 1000 * MS)
        node.unreachable(lost_peer)
        node.tick((1000 + timeout_max_ms - 400) * MS)
        assert node.timer.deadline_ns <= (1000 + timeout_max_ms) * MS
        assert (node.timer.deadline_ns > 1500 * MS) == (lost_peer != 2)
        # The leader's next heartbeat postpones the election again.
        node.step(heartbeat(sender=2, term=2, round=2), 1300 * MS)
        assert node.timer.deadline_ns >= 1700 * MS


@pytest.mark.parametrize(("node_id", "leader", "after_ms"), [(1, 2, 410), (2, 1, 410), (3, 1, 599)])
def test_the_survivor_with_the_lowest_slot_campaigns_first(
    node_id: int, leader: int, after_ms: int
) -> None:
    """Clients usually try that node first, so its election saves them a second handshake."""
    node = start_node(node_id=node_id, random_number=399 * MS)
    assert node.found(founding_entry(CLUSTER), now_ns=0)
    node.step(heartbeat(sender=leader, to=node_id, term=2), now_ns=0)
    node.unreachable(leader)
    assert node.timer.deadline_ns == after_ms * MS


def test_a_transfer_chooses_the_most_up_to_date_voter() -> None:
    """Proposals pause until the target has caught up. Only a leader transfers, one at a time."""
    for ahead in (2, 3):
        node = leading()
        node.propose(b"x", 410 * MS)
        node.step(acceptance(sender=ahead, term=2, index=3), 410 * MS)
        assert node.transfer(410 * MS) == ahead
        assert node.transfer(410 * MS) is None
    assert founded(CLUSTER).transfer(now_ns=0) is None


def test_a_vote_from_a_non_member_does_not_count() -> None:
    """Only majorities of the voters are sure to overlap, which leaves a term with one leader."""
    node = founded(CLUSTER)
    node.step(TimeoutNow(sender=2, to=1, term=2), now_ns=0)
    sync(node, now_ns=0)
    node.step(vote(sender=9, term=3, campaign=3), now_ns=0)
    assert node.role == CANDIDATE
    node.step(vote(sender=3, term=3, campaign=3), now_ns=0)
    assert node.role == LEADER


def test_a_candidate_counts_its_own_vote_only_once_that_is_synced() -> None:
    """After a crash it could vote again in that term. The sync of an earlier save isn't enough."""
    node = founded(CLUSTER)
    node.step(heartbeat(sender=2, term=2), now_ns=0)
    earlier = node.take(now_ns=0).save
    node.step(TimeoutNow(sender=2, to=1, term=2), now_ns=0)
    own_vote = node.take(now_ns=0).save
    node.synced(earlier.number, now_ns=0)
    node.step(vote(sender=2, term=3, campaign=3), now_ns=0)
    assert node.role == CANDIDATE
    node.synced(own_vote.number, now_ns=0)
    assert node.role == LEADER


def test_votes_for_a_campaign_from_before_a_restart_are_ignored() -> None:
    """The node may already have led that term, and sent entries that the crash has erased.

    If it led the term again, it could create other entries with the same index and term.
    """
    node = start_node(Restored(HardState(term=2, vote=1), entries=(founding_entry(CLUSTER),)))
    for now_ms in range(0, 801, 50):
        node.tick(now_ms * MS)
    assert node.role == PRE_CANDIDATE
    for voter in (2, 3):
        node.step(vote(sender=voter, term=2, campaign=2), 800 * MS)
    assert (node.role, node.term) == (PRE_CANDIDATE, 2)
