"""Tests that deliberately injected Raft bugs are detected.

Each bug must be caught either by the randomised simulation, within a given number of seeds, or by a
scripted scenario.
"""

from collections.abc import Callable, Sequence

import pytest
from ticketing_server.raft.configuration import History, majority_of
from ticketing_server.raft.core import Raft
from ticketing_server.raft.follower import Follower
from ticketing_server.raft.leader import Leader
from ticketing_server.raft.log import Log
from ticketing_server.raft.messages import (
    Append,
    AppendReply,
    Entry,
    HardState,
    InstallSnapshot,
    VoteRequest,
)
from ticketing_server.raft.progress import Progress
from ticketing_server.raft.saves import Save, Saves
from ticketing_server.raft.state import CANDIDATE, PRE_CANDIDATE, NodeState
from ticketing_server.raft.timing import MS

from tests.raft.raft_network import Violation
from tests.raft.raft_scenario import SCENARIOS, rewritten
from tests.raft.random_faults import run_seed

type Patch = Callable[[pytest.MonkeyPatch], None]


def acks_before_the_sync(patch: pytest.MonkeyPatch) -> None:
    def answer(self: Follower, message: Append | InstallSnapshot, index: int) -> None:
        node = self._node
        node.send(
            AppendReply(
                node.node_id,
                message.sender,
                node.term,
                accepted=True,
                index=index,
                hint_index=0,
                hint_term=0,
                round=message.round,
            )
        )

    patch.setattr(Follower, "_answer", answer)


def commits_old_terms_by_counting(patch: pytest.MonkeyPatch) -> None:
    def advance(self: Leader) -> None:
        node, held = self._node, self._node.configuration
        synced = [
            node.stable_index if voter == node.node_id else self.peers[voter].match
            for voter in held.voters
        ]
        node.commit_to(majority_of(synced, held.majority))

    patch.setattr(Leader, "advance_commit", advance)


def reordered_append_truncates(patch: pytest.MonkeyPatch) -> None:
    def first_conflict(self: Log, entries: Sequence[Entry]) -> int | None:
        new = [entry.index for entry in entries if entry.index > self.base_index]
        return new[0] if new else None

    patch.setattr(Log, "first_conflict", first_conflict)


def votes_for_any_log(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Log, "is_up_to_date", lambda self, index, term: True)


def vote_is_not_saved(patch: pytest.MonkeyPatch) -> None:
    original = NodeState._take_save

    def take_save(self: NodeState) -> Save | None:
        save = original(self)
        if save is not None and save.hard_state is not None:
            return save._replace(hard_state=HardState(save.hard_state.term, vote=None))
        return save

    patch.setattr(NodeState, "_take_save", take_save)


def term_of_entries_is_not_compared(patch: pytest.MonkeyPatch) -> None:
    original = Follower._on_append

    def on_append(self: Follower, message: Append) -> None:
        term = self._node.log.term(message.prev_index)
        if term is not None and message.prev_index >= self._node.commit:
            message = Append(
                message.sender,
                message.to,
                message.term,
                message.prev_index,
                term,
                message.entries,
                message.commit,
                message.round,
            )
        original(self, message)

    patch.setattr(Follower, "_on_append", on_append)


def answers_without_the_leader_lease(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Leader, "has_leader_lease", lambda self, now_ns: True)


def votes_despite_a_live_leader(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Raft, "_refuses_votes", lambda self: False)


def leader_lease_starts_when_acks_are_read(patch: pytest.MonkeyPatch) -> None:
    def has_leader_lease(self: Leader, now_ns: int) -> bool:
        node = self._node
        heard = [
            voter == node.node_id or self.peers[voter].is_recently_active(now_ns, node.timing)
            for voter in node.configuration.voters
        ]
        return sum(heard) >= node.configuration.majority

    patch.setattr(Leader, "has_leader_lease", has_leader_lease)


def heartbeats_commit_what_is_not_there(patch: pytest.MonkeyPatch) -> None:
    original = Leader._begin_round

    def begin_round(self: Leader) -> None:
        matches = {node: peer.match for node, peer in self.peers.items()}
        for peer in self.peers.values():
            peer.match = self._node.commit
        original(self)
        for node, match in matches.items():
            self.peers[node].match = match

    patch.setattr(Leader, "_begin_round", begin_round)


def snapshots_write_over_what_is_committed(patch: pytest.MonkeyPatch) -> None:
    def on_install(self: Follower, message: InstallSnapshot) -> None:
        self._hear(message.sender)
        self._node.restore(message.snapshot)
        self._answer(message, message.snapshot.index)

    patch.setattr(Follower, "_on_install", on_install)


def stalls_on_a_lost_append(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Progress, "refused", lambda self, index, next_index: False)


def votes_leave_before_the_sync(patch: pytest.MonkeyPatch) -> None:
    original = Raft._on_vote_request

    def on_vote_request(self: Raft, message: VoteRequest) -> None:
        original(self, message)
        self._now += self._after
        self._after = []

    patch.setattr(Raft, "_on_vote_request", on_vote_request)


def overwritten_entries_count_as_synced(patch: pytest.MonkeyPatch) -> None:
    original = Saves.synced

    def synced(self: Saves, number: int) -> None:
        last = [save.last for save in self._pending if save.number <= number]
        original(self, number)
        self.stable_index = max([self.stable_index, *last])

    patch.setattr(Saves, "synced", synced)


def configuration_outlives_its_entry(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(History, "truncate", lambda self, index: None)


def stamps_run_on_without_a_leader(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Leader, "cluster_time", lambda self, now_ns: now_ns)


def answers_while_handing_over(patch: pytest.MonkeyPatch) -> None:
    def has_leader_lease(self: Leader, now_ns: int) -> bool:
        age_ns = now_ns - self.rounds.confirmed_sent_ns
        return self._node.is_alone or (self.rounds.confirmed > 0 and age_ns < 350 * MS)

    patch.setattr(Leader, "has_leader_lease", has_leader_lease)


def leader_never_steps_down(patch: pytest.MonkeyPatch) -> None:
    def tick(self: Leader) -> None:
        self._begin_round()

    patch.setattr(Leader, "tick", tick)


def campaigns_without_a_pre_vote(patch: pytest.MonkeyPatch) -> None:
    original = Raft._change

    def change(self: Raft, role: str | None, *, is_transfer: bool = False) -> None:
        original(self, CANDIDATE if role == PRE_CANDIDATE else role, is_transfer=is_transfer)

    patch.setattr(Raft, "_change", change)


def backs_off_one_by_one(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Log, "last_at_most", lambda self, index, term: index - 1)


FOUND_BY_SEEDS: dict[Patch, int] = {
    acks_before_the_sync: 5,
    reordered_append_truncates: 10,
    votes_for_any_log: 15,
    term_of_entries_is_not_compared: 40,
    heartbeats_commit_what_is_not_there: 10,
    stalls_on_a_lost_append: 1,
}
"""The maximum number of seeds needed to find each bug."""

FOUND_BY_SCENARIO: dict[Patch, str] = {
    commits_old_terms_by_counting: "paper_figure_8",
    vote_is_not_saved: "one_vote",
    votes_leave_before_the_sync: "one_vote",
    answers_without_the_leader_lease: "only_a_heard_leader_answers",
    leader_lease_starts_when_acks_are_read: "only_a_heard_leader_answers",
    votes_despite_a_live_leader: "prevote_checkquorum",
    snapshots_write_over_what_is_committed: "snapshot_by_response",
    overwritten_entries_count_as_synced: "append_aba",
    configuration_outlives_its_entry: "replaced_node",
    stamps_run_on_without_a_leader: "cluster_time",
    answers_while_handing_over: "transfer",
    leader_never_steps_down: "election_leader_lost",
    campaigns_without_a_pre_vote: "prevote_checkquorum",
    backs_off_one_by_one: "backup",
}
"""Maps hard-to-find bugs to the scenarios that catch them.

A few dozen random seeds are unlikely to find these bugs.
"""


def seeds_until_found(most: int) -> int | None:
    """Return how many seeds it took to find a violation, or None if none was found."""
    for seed in range(most):
        try:
            run_seed(seed)
        except Violation, AssertionError, ValueError:
            return seed + 1
    return None


@pytest.mark.parametrize("bug", FOUND_BY_SEEDS, ids=lambda bug: bug.__name__)
def test_random_faults_expose_a_planted_bug(bug: Patch, monkeypatch: pytest.MonkeyPatch) -> None:
    bug(monkeypatch)
    assert seeds_until_found(FOUND_BY_SEEDS[bug]) is not None


@pytest.mark.parametrize("bug", FOUND_BY_SCENARIO, ids=lambda bug: bug.__name__)
def test_a_scenario_exposes_a_planted_bug(bug: Patch, monkeypatch: pytest.MonkeyPatch) -> None:
    expected = (SCENARIOS / f"{FOUND_BY_SCENARIO[bug]}.txt").read_text(encoding="utf-8")
    bug(monkeypatch)
    try:
        found = rewritten(expected)
    except Violation, AssertionError, ValueError:
        return
    assert found != expected
