"""Tests promises, contested elections and late votes on slow links, in both Raft cores."""

from __future__ import annotations

from importlib.util import find_spec

import pytest
from ticketing_server.raft.core import Raft, founding_entry
from ticketing_server.raft.messages import (
    HardState,
    Heartbeat,
    HeartbeatReply,
    VoteReply,
    VoteRequest,
)
from ticketing_server.raft.state import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Restored
from ticketing_server.raft.timing import MS

from tests.raft import test_raft_core as core
from tests.raft.test_raft_core import CLUSTER, entropy, founded, leading


@pytest.fixture(autouse=True)
def _in_lockstep(monkeypatch: pytest.MonkeyPatch) -> None:
    if find_spec("ticketing_rust_node") is not None:
        from ticketing_sim.lockstep import LockstepRaft

        monkeypatch.setattr(core, "Raft", LockstepRaft)


def promise(node: Raft, at_ms: int) -> int:
    """Return the extra with which the node answers a heartbeat."""
    node.step(Heartbeat(2, 1, 2, 0, 1), at_ms * MS)
    effects = node.take(at_ms * MS)
    if effects.save:
        node.synced(effects.save.number, at_ms * MS)
    return effects.now[-1].extra_ms


def is_free(node: Raft, at_ms: int) -> bool:
    """Return whether the node would vote for another, or stands itself."""
    node.step(VoteRequest(3, 1, 9, True, 9, 9, False), at_ms * MS)
    node.tick(at_ms * MS)
    replies = [it for it in node.take(at_ms * MS).now if isinstance(it, VoteReply)]
    return replies[0].granted or node.role != FOLLOWER


def first_free_ms(node: Raft, from_ms: int) -> int:
    return next(at_ms for at_ms in range(from_ms, 9_000, 10) if is_free(node, at_ms))


@pytest.mark.parametrize(("round_trip_ms", "extra_ms"), [(0, 0), (250, 0), (260, 260), (900, 400)])
@pytest.mark.parametrize("is_gone", [False, True])
def test_a_follower_keeps_its_promise_whatever_it_learns_later(
    round_trip_ms: int, extra_ms: int, is_gone: bool
) -> None:
    """REQ-LEAD-MAJORITY"""
    node = founded(CLUSTER)
    node.measured(round_trip_ms * MS)
    assert promise(node, 1_000) == extra_ms
    node.measured(0)
    assert promise(node, 1_000) == 0
    if is_gone:
        node.unreachable(2)
    assert first_free_ms(node, 1_000) == 1_400 + extra_ms


def test_a_restarted_node_assumes_the_longest_promise() -> None:
    stored = Restored(HardState(1), None, (founding_entry(CLUSTER),))
    assert first_free_ms(core.Raft(1, stored, entropy(), 0), 0) == 800
    assert first_free_ms(founded(CLUSTER), 0) == 400


def test_a_node_without_a_stored_log_promises_nothing() -> None:
    node = core.Raft(1, Restored(), entropy(), 0)
    node.measured(380 * MS)
    node.found(founding_entry(CLUSTER), 0)
    assert [promise(node, 0), promise(node, 0)] == [0, 380]


@pytest.mark.parametrize(("extra_ms", "until_ms"), [(0, 800), (380, 1_180), (9_000, 1_200)])
def test_a_reply_confirms_the_leader_from_the_time_of_its_heartbeat(
    extra_ms: int, until_ms: int
) -> None:
    node = leading()
    node.tick(450 * MS)
    (round_,) = {it.round for it in node.take(450 * MS).now if isinstance(it, Heartbeat)}
    node.step(HeartbeatReply(2, 1, node.term, round_, 0, extra_ms=extra_ms), 790 * MS)
    node.step(HeartbeatReply(3, 1, node.term, round_ + 1, 0, extra_ms=400), 790 * MS)
    node.step(VoteRequest(3, 1, 9, False, 9, 9, False), (until_ms - 1) * MS)
    assert node.has_leader_lease
    node.take(until_ms * MS)
    assert not node.has_leader_lease


def pre_candidate(round_trip_ms: int) -> Raft:
    node = core.Raft(2, Restored(HardState(1), None, (founding_entry(CLUSTER),)), entropy(), 0)
    node.measured(round_trip_ms * MS)
    time_out(node)
    return node


def time_out(node: Raft) -> None:
    while not any(isinstance(it, VoteRequest) for it in node.take(node.now_ns).now):
        node.tick(node.now_ns + 10 * MS)


def exchange_pre_votes(node: Raft, rival: int, last_index: int = 1) -> str:
    node.step(VoteRequest(rival, 2, node.term + 1, True, last_index, 1, False), node.now_ns)
    node.step(VoteReply(rival, 2, node.term, node.term + 1, True, True), node.now_ns)
    return node.role


@pytest.mark.parametrize(("round_trip_ms", "timeout_ms"), [(0, 400), (200, 400), (500, 800)])
def test_a_pre_candidate_withdraws_once_for_a_lower_id(round_trip_ms: int, timeout_ms: int) -> None:
    assert exchange_pre_votes(pre_candidate(round_trip_ms), rival=3) == CANDIDATE
    assert exchange_pre_votes(pre_candidate(round_trip_ms), rival=1, last_index=0) == CANDIDATE
    node = pre_candidate(round_trip_ms)
    assert exchange_pre_votes(node, rival=1) == PRE_CANDIDATE
    withdrew_ns = node.now_ns
    time_out(node)
    assert node.now_ns - withdrew_ns >= timeout_ms * MS
    assert exchange_pre_votes(node, rival=1) == CANDIDATE


def test_a_node_that_has_withdrawn_still_counts_real_votes() -> None:
    node = pre_candidate(500)
    exchange_pre_votes(node, rival=3)
    node.synced(node.take(node.now_ns).save.number, node.now_ns)
    time_out(node)
    assert exchange_pre_votes(node, rival=1) == PRE_CANDIDATE
    node.step(VoteReply(3, 2, node.term, node.term, False, True), node.now_ns)
    assert node.role == LEADER


@pytest.mark.parametrize("role", [CANDIDATE, PRE_CANDIDATE])
def test_a_late_vote_counts_only_in_the_term_that_it_was_cast_for(role: str) -> None:
    node = pre_candidate(0)
    for term in (2, 3):
        exchange_pre_votes(node, rival=3)
        node.synced(node.take(node.now_ns).save.number, node.now_ns)
        if term == 2 or role == PRE_CANDIDATE:
            time_out(node)
    node.step(VoteReply(3, 2, 2, 2, False, True), node.now_ns)
    assert (node.role, node.term) == (role, 3)
    node.step(VoteReply(3, 2, 3, 3, False, True), node.now_ns)
    assert (node.role, node.term) == (LEADER, 3)
