"""Decides whether the cluster can rely on a node, so that another one may be stopped."""

from ticketing_server.raft.core import Raft
from ticketing_server.raft.state import LEADER

BEHIND_ENTRIES_MAX = 1_000
"""A node that has caught up stays ready until it lacks this many committed entries.

A follower under load always lacks a few, and its readiness must not flicker.
"""
_NO_SPACE_NS = 3 * 10**9
"""A leader stays ready for this long without a majority that has space for entries.

A node is briefly full while it replaces its log with a snapshot, and a leader that a majority
doesn't answer at all steps down sooner.
"""


class Readiness:
    """Tracks whether a node is a voter that has caught up with the leader."""

    def __init__(self, raft: Raft) -> None:
        """Start as a node that has not caught up."""
        self._raft = raft
        self._caught_up_at: int | None = None
        """The index at which this node caught up with the leader, if it has done so."""
        self.has_been_current = False
        """Whether the lock table has been up to date at any time since the node started.

        Until then, it may hold only an old snapshot, and must not be used for a backup.
        """

    def update(self, applied: int) -> None:
        """Look at the node's progress. `applied` is the last entry in its lock table."""
        raft = self._raft
        commit = raft.leader_commit
        if not self.has_been_current and raft.log.term(applied) == raft.term:
            # The snapshot with which a follower has started may be of the current term too.
            has_caught_up = commit is not None and applied >= commit
            self.has_been_current = raft.role == LEADER or has_caught_up
        if raft.role == LEADER:
            self._caught_up_at = 0
        elif commit is None:
            return
        elif self._caught_up_at is not None:
            if commit - raft.stable_index > BEHIND_ENTRIES_MAX:
                self._caught_up_at = None
        elif (
            applied >= commit
            # A leader doesn't know the commit index until it has committed an entry of its own.
            and raft.log.term(applied) == raft.term
            and raft.node_id in raft.history.at(applied).voters
        ):
            self._caught_up_at = applied

    def why_behind(self, full_cause: str) -> str:
        """Return why a follower isn't applying what its leader commits, or "" if it is.

        `full_cause` is why its log can't grow.
        """
        raft = self._raft
        if raft.role == LEADER:
            return ""
        if raft.is_full:
            # The leader sends no entries to such a node, so the node can't tell how many it lacks.
            return full_cause
        return "it is still catching up" if raft.is_voter and self._caught_up_at is None else ""

    def why_not(self) -> str:
        """Return why the node doesn't yet count towards a majority, or "" if it does."""
        raft = self._raft
        if not raft.is_voter:
            return (
                "this node is joining the cluster, and has no vote until it has caught up and the"
                f" node that it replaces has been silent for {raft.timing.replace_ns / 1e9:g} s"
            )
        if self._caught_up_at is None or raft.stable_index < self._caught_up_at:
            return "this node is catching up with the leader"
        if raft.role == LEADER and self._voters_with_space() < raft.configuration.majority:
            return "too few nodes have disk space for the log, so nothing can be granted"
        return ""

    def _voters_with_space(self) -> int:
        """Count the voters that take this leader's entries, including the leader."""
        raft = self._raft
        return sum(
            voter == raft.node_id or raft.now_ns - raft.peers[voter].had_space_ns < _NO_SPACE_NS
            for voter in raft.history.voters
        )
