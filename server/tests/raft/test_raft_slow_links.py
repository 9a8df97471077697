"""Tests timeout extensions, contested elections and late votes on slow links."""

from functools import partial

import pytest
from ticketing_server.raft.core import Raft, founding_entry
from ticketing_server.raft.messages import (
    HardState,
    Heartbeat,
    InstallSnapshot,
    VoteReply,
    VoteRequest,
)
from ticketing_server.raft.state import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Restored
from ticketing_server.raft.step_down import LATE
from ticketing_server.raft.timing import MS

from tests.raft.peer_messages import heartbeat, heartbeat_reply, vote, vote_request
from tests.raft.single_node import (
    CLUSTER,
    SECOND,
    founded,
    latest_round,
    leading,
    leading_after_compaction,
    start_node,
)

pytestmark = pytest.mark.usefixtures("both_cores")


def promised_extension_ms(node: Raft, at_ms: int) -> int:
    """Send the node a heartbeat, and return the timeout extension in its reply."""
    node.step(heartbeat(sender=2, term=2), at_ms * MS)
    effects = node.take(at_ms * MS)
    if effects.save:
        node.synced(effects.save.number, at_ms * MS)
    return effects.now[-1].extra_ms


def would_vote(node: Raft, at_ms: int) -> bool:
    """Return whether the node would vote for another, or campaigns itself."""
    node.step(vote_request(sender=3, term=9, pre=True, last_index=9, last_term=9), at_ms * MS)
    node.tick(at_ms * MS)
    replies = [it for it in node.take(at_ms * MS).now if isinstance(it, VoteReply)]
    return replies[0].granted or node.role != FOLLOWER


def first_vote_ms(node: Raft, from_ms: int) -> int:
    return next(at_ms for at_ms in range(from_ms, 9_000, 10) if would_vote(node, at_ms))


@pytest.mark.parametrize(("round_trip_ms", "extra_ms"), [(0, 0), (250, 0), (260, 260), (900, 400)])
@pytest.mark.parametrize("loses_connection", [False, True])
def test_a_follower_refuses_votes_for_the_whole_extension_that_it_promised(
    round_trip_ms: int, extra_ms: int, loses_connection: bool
) -> None:
    """REQ-LEAD-MAJORITY: the leader lease relies on the promise.

    If faster links or a lost connection shortened it, two leaders could answer at once.
    """
    node = founded(CLUSTER)
    node.measured(round_trip_ms * MS)
    assert promised_extension_ms(node, at_ms=1_000) == extra_ms
    node.measured(round_trip_ns=0)
    assert promised_extension_ms(node, at_ms=1_000) == 0
    if loses_connection:
        node.unreachable(node=2)
    assert first_vote_ms(node, from_ms=1_000) == 1_400 + extra_ms


def test_a_shorter_extension_does_not_take_back_a_longer_promise() -> None:
    """The reply with the longer one may be the only one that reaches the leader."""
    node = founded(CLUSTER)
    for at_ms, extra_ms in ((1_000, 400), (1_050, 260)):
        node.measured(extra_ms * MS)
        assert promised_extension_ms(node, at_ms) == extra_ms
    assert first_vote_ms(node, from_ms=1_050) == 1_800


def test_a_restarted_node_refuses_votes_for_the_longest_possible_extension() -> None:
    """It has forgotten what it promised, and a leader lease may still rely on that."""
    stored = Restored(HardState(term=1), entries=(founding_entry(CLUSTER),))
    assert first_vote_ms(start_node(stored), from_ms=0) == 800
    assert first_vote_ms(founded(CLUSTER), from_ms=0) == 400


def test_a_node_promises_no_extension_until_its_log_is_on_disk() -> None:
    """After a crash it would start as an empty node, which doesn't wait for any extension."""
    node = start_node()
    node.measured(380 * MS)
    node.found(founding_entry(CLUSTER), now_ns=0)
    assert [promised_extension_ms(node, at_ms=0), promised_extension_ms(node, at_ms=0)] == [0, 380]


@pytest.mark.parametrize(("extra_ms", "until_ms"), [(0, 800), (380, 1_180), (9_000, 1_200)])
def test_the_leader_lease_counts_from_when_the_heartbeat_was_sent(
    extra_ms: int, until_ms: int
) -> None:
    """It lasts 350 ms plus an extension of at most 400 ms, and no vote request ends it early.

    Counted from a delayed reply, it could outlast the follower's promise not to vote.
    """
    node = leading()
    node.tick(450 * MS)
    (round_,) = {it.round for it in node.take(450 * MS).now if isinstance(it, Heartbeat)}
    reply = heartbeat_reply(sender=2, term=node.term, round=round_, received=0, extra_ms=extra_ms)
    node.step(reply, 790 * MS)
    reply_to_unsent_round = heartbeat_reply(
        sender=3, term=node.term, round=round_ + 1, received=0, extra_ms=400
    )
    node.step(reply_to_unsent_round, 790 * MS)
    node.step(vote_request(sender=3, term=9, last_index=9, last_term=9), (until_ms - 1) * MS)
    assert node.has_leader_lease
    node.take(until_ms * MS)
    assert not node.has_leader_lease


def pre_candidate(round_trip_ms: int) -> Raft:
    """Return node 2 in term 1, after it has asked for pre-votes."""
    stored = Restored(HardState(term=1), entries=(founding_entry(CLUSTER),))
    node = start_node(stored, node_id=2)
    node.measured(round_trip_ms * MS)
    time_out(node)
    return node


def time_out(node: Raft) -> None:
    """Advance the clock until the node asks for pre-votes."""
    while not any(isinstance(it, VoteRequest) for it in node.take(node.now_ns).now):
        node.tick(node.now_ns + 10 * MS)


def exchange_pre_votes(node: Raft, rival: int, last_index: int = 1) -> str:
    """Let a rival ask for a pre-vote and grant one. Return the node's role afterwards."""
    request = vote_request(
        sender=rival, to=2, term=node.term + 1, pre=True, last_index=last_index, last_term=1
    )
    node.step(request, node.now_ns)
    node.step(
        vote(sender=rival, to=2, term=node.term, campaign=node.term + 1, pre=True), node.now_ns
    )
    return node.role


@pytest.mark.parametrize(("round_trip_ms", "timeout_ms"), [(0, 400), (200, 400), (500, 800)])
def test_a_pre_candidate_withdraws_once_for_a_lower_id(round_trip_ms: int, timeout_ms: int) -> None:
    """Two rivals would split the vote. Withdrawing every time could prevent any election.

    The node doesn't withdraw for a higher id, or for a rival with an outdated log.
    """
    assert exchange_pre_votes(pre_candidate(round_trip_ms), rival=3) == CANDIDATE
    assert exchange_pre_votes(pre_candidate(round_trip_ms), rival=1, last_index=0) == CANDIDATE
    node = pre_candidate(round_trip_ms)
    assert exchange_pre_votes(node, rival=1) == PRE_CANDIDATE
    withdrew_ns = node.now_ns
    time_out(node)
    assert node.now_ns - withdrew_ns >= timeout_ms * MS
    assert exchange_pre_votes(node, rival=1) == CANDIDATE


def test_a_node_that_has_withdrawn_still_counts_real_votes() -> None:
    """The late votes of its previous attempt can still elect it, which saves an election."""
    node = pre_candidate(round_trip_ms=500)
    exchange_pre_votes(node, rival=3)
    node.synced(node.take(node.now_ns).save.number, node.now_ns)
    time_out(node)
    assert exchange_pre_votes(node, rival=1) == PRE_CANDIDATE
    node.step(vote(sender=3, to=2, term=node.term, campaign=node.term), node.now_ns)
    assert node.role == LEADER


@pytest.mark.parametrize("role", [CANDIDATE, PRE_CANDIDATE])
def test_a_late_vote_counts_only_in_the_term_that_it_was_cast_for(role: str) -> None:
    """The voter may have chosen another node in the newer term, giving it two leaders."""
    node = pre_candidate(round_trip_ms=0)
    for term in (2, 3):
        exchange_pre_votes(node, rival=3)
        node.synced(node.take(node.now_ns).save.number, node.now_ns)
        if term == 2 or role == PRE_CANDIDATE:
            time_out(node)
    node.step(vote(sender=3, to=2, term=2, campaign=2), node.now_ns)
    assert (node.role, node.term) == (role, 3)
    node.step(vote(sender=3, to=2, term=3, campaign=3), node.now_ns)
    assert (node.role, node.term) == (LEADER, 3)


@pytest.mark.parametrize(("sender", "is_reported"), [(2, True), (3, False)])
def test_a_follower_reports_once_that_part_of_its_leaders_message_arrived(
    sender: int, is_reported: bool
) -> None:
    """The leader tells a slow link from a broken one by this, so only new bytes from it count."""
    node = founded(CLUSTER)
    node.step(heartbeat(sender=2, term=2, round=1), now_ns=0)
    node.receiving(sender)
    node.step(heartbeat(sender=2, term=2, round=2), 50 * MS)
    node.step(heartbeat(sender=2, term=2, round=3), 100 * MS)
    assert [reply.is_receiving for reply in node.take(100 * MS).now] == [False, is_reported, False]


@pytest.mark.parametrize(("is_receiving", "snapshots", "cut_off"), [(True, 1, []), (False, 2, [3])])
def test_a_leader_waits_for_a_snapshot_that_is_still_arriving(
    is_receiving: bool, snapshots: int, cut_off: list[int]
) -> None:
    """If the leader began again each minute, a snapshot that takes longer would never arrive."""
    node = leading_after_compaction()
    sent = []
    for now_ns in range(500 * MS, 70 * SECOND, 250 * MS):
        node.tick(now_ns)
        reply = partial(heartbeat_reply, term=2, round=latest_round(node))
        node.step(reply(sender=2), now_ns)
        node.step(reply(sender=3, received=0, is_receiving=is_receiving), now_ns)
        sent += node.take(now_ns).now
    assert sum(isinstance(message, InstallSnapshot) for message in sent) == snapshots
    assert node.cut_off == cut_off


@pytest.mark.parametrize(
    ("round_trip_ms", "role", "cause"), [(300, LEADER, ""), (400, FOLLOWER, LATE)]
)
def test_a_leader_steps_down_if_all_replies_are_too_late_for_the_leader_lease(
    round_trip_ms: int, role: str, cause: str
) -> None:
    """It can answer no client, yet its heartbeats would keep the others from electing a leader."""
    node = leading()
    round_sent_at = {}
    for now_ms in range(450, 3_000, 50):
        node.tick(now_ms * MS)
        if node.role != LEADER:
            break
        round_sent_at[now_ms] = latest_round(node)
        if answered := round_sent_at.get(now_ms - round_trip_ms):
            for peer in (2, 3):
                node.step(heartbeat_reply(sender=peer, term=2, round=answered), now_ms * MS)
    assert (node.role, node.campaign_backoff.cause) == (role, cause)
