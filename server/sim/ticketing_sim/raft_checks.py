"""Checks that a cluster upholds Raft's guarantees throughout a run.

Most checks only look at the entries that were just saved or applied, so they are fast.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from ticketing_server.raft.messages import (
    ADD,
    FOUND,
    REMOVE,
    AppendReply,
    Entry,
    HardState,
    VoteReply,
)
from ticketing_server.raft.saves import Save
from ticketing_server.raft.state import LEADER, Restored

from ticketing_sim.node_view import RaftView
from ticketing_sim.schedule import Broken


@dataclass
class Durable:
    """The state that a node has synced to disk, and must therefore recover on start-up."""

    hard_state: HardState = field(default_factory=HardState)
    snapshot_index: int = 0
    terms: dict[int, int] = field(default_factory=dict)
    """The term of each entry, by index."""

    def take(self, save: Save) -> None:
        """Record that the changes in `save` have been synced to disk."""
        if save.hard_state is not None:
            self.hard_state = save.hard_state
        if save.snapshot is not None:
            self.snapshot_index = save.snapshot.index
            self.terms.clear()
        if save.entries:
            self._cut(save.entries[0].index)
            self.terms.update((entry.index, entry.term) for entry in save.entries)

    def _cut(self, first: int) -> None:
        for index in [index for index in self.terms if index >= first]:
            del self.terms[index]

    def has(self, entry: Entry) -> bool:
        """Return whether an entry is on disk, in either the log or the snapshot."""
        return entry.index <= self.snapshot_index or self.terms.get(entry.index) == entry.term

    def check(self, who: str, restored: Restored, unsynced: list[Save]) -> None:
        """Check that a node has recovered all of its synced state on start-up."""
        held, found = self.hard_state, restored.hard_state
        states = [held, *(save.hard_state for save in unsynced if save.hard_state is not None)]
        if found not in states:
            raise Broken(f"{who} finds {found}, and {held} was synced")
        base = restored.snapshot.index if restored.snapshot is not None else 0
        if base < self.snapshot_index:
            raise Broken(f"{who} finds a snapshot of {base}, and {self.snapshot_index} was synced")
        last = min((save.entries[0].index for save in unsynced if save.entries), default=None)
        terms = {entry.index: entry.term for entry in restored.entries}
        for index, term in self.terms.items():
            if index <= base or (last is not None and index >= last):
                continue
            if terms.get(index) != term:
                raise Broken(f"{who} lost entry {index} of term {term}, which was synced")
        if restored.entries and restored.entries[-1].term > found.term:
            raise Broken(f"{who} finds {restored.entries[-1]}, and {found} only")
        self.hard_state = found
        self.snapshot_index = base
        self.terms = terms


class RaftChecks:
    """Checks the invariants of one cluster."""

    def __init__(self, lease_failed: Callable[[str], None]) -> None:
        """`lease_failed` is told if the leader lease fails, which assumes good clocks."""
        self._lease_failed = lease_failed
        self.durable: dict[int, Durable] = {}
        """Each node's synced state, keyed by node id.

        Replaced nodes are included, because their votes and acknowledgements still count.
        """
        self.leaders: dict[int, int] = {}
        self._cluster_id = b""
        self._votes: dict[tuple[int, int], int] = {}
        self._seen: dict[tuple[int, int], tuple[Entry, int]] = {}
        self._committed: dict[int, Entry] = {}
        self._committed_by: dict[int, int] = {}
        self._answering = 0
        self._commits: dict[int, int] = {}
        """For each term, the leader's commit index at the time of its election."""

    def sent(self, message: object) -> None:
        """Check that a node saved the relevant state to disk before sending a message."""
        if isinstance(message, VoteReply) and message.granted and not message.pre:
            self._vote(message.sender, message.campaign, message.to)
            held = self.durable[message.sender].hard_state
            if held.term == message.campaign:
                is_kept = held.vote == message.to
            else:
                is_kept = held.term > message.campaign
            if not is_kept:
                raise Broken(f"{message} leaves, and {held} is on the disk")
        elif isinstance(message, AppendReply) and message.accepted and message.index:
            durable = self.durable[message.sender]
            if message.term < durable.hard_state.term:
                # A new leader's entry may have overwritten the acknowledged entry before it reached
                # the disk. The acknowledgement is harmless in that case, because the old leader
                # can't commit the entry. If a majority had stored it, the new leader could not have
                # been elected.
                return
            if message.index > durable.snapshot_index and message.index not in durable.terms:
                raise Broken(f"{message} leaves, and that entry is not on the disk")

    def revealed(self, node: int, cluster_id: bytes) -> None:
        """Check that all nodes report the same cluster id, and that it can survive a crash."""
        if not cluster_id or cluster_id == self._cluster_id:
            return
        if self._cluster_id:
            raise Broken(f"{node:x} is in cluster {cluster_id.hex()}, not {self._cluster_id.hex()}")
        if not (self.durable[node].terms or self.durable[node].snapshot_index):
            raise Broken(f"{node:x} reveals cluster {cluster_id.hex()} before saving it")
        self._cluster_id = cluster_id

    def _vote(self, node: int, term: int, candidate: int) -> None:
        if self._votes.setdefault((node, term), candidate) != candidate:
            raise Broken(f"{node:x} votes twice in term {term}")

    def saved(self, core: RaftView, save: Save) -> None:
        """Check Raft's Log Matching property.

        Entries with the same index and term must be identical in all logs. The first entry is
        checked by `revealed` instead, because slot 0 may lose it in a crash and create another.
        """
        if core.role == LEADER and any(entry.kind in (ADD, REMOVE) for entry in save.entries):
            self._changed(core)
        for entry in save.entries:
            before = core.log.term(entry.index - 1)
            if before is None or entry.kind == FOUND:
                continue
            known = self._seen.setdefault((entry.index, entry.term), (entry, before))
            if known != (entry, before):
                raise Broken(f"log matching: {core.node_id:x} has {entry} after {before}: {known}")

    def _changed(self, core: RaftView) -> None:
        """Check that a membership change affects only one member.

        All earlier changes must already be committed.
        """
        steps = core.history.steps
        before, (_, now) = steps[1:-1], steps[-1]
        held = steps[-2][1] if len(steps) > 1 else now
        if len(set(held.members) ^ set(now.members)) > 1:
            raise Broken(f"{core.node_id:x} goes from {held} to {now} at once")
        if any(index > core.commit for index, _ in before):
            raise Broken(f"{core.node_id:x} goes to {now} before {held} is committed")

    def leads(self, core: RaftView) -> bool:
        """Check a leader's invariants, and return whether it is newly elected."""
        commit = core.commit
        if core.log.term(commit) != core.term and commit > self._commits.get(core.term, commit):
            raise Broken(f"{core.node_id:x} commits up to {commit}, which isn't of its term")
        self._commits.setdefault(core.term, commit)
        known = self.leaders.setdefault(core.term, core.node_id)
        if known != core.node_id:
            raise Broken(f"election safety: {known:x} and {core.node_id:x} lead term {core.term}")
        if (core.node_id, -core.term) in self._votes:
            return False
        self._votes[core.node_id, -core.term] = 0
        self._vote(core.node_id, core.term, core.node_id)
        for index, entry in self._committed.items():
            # A leader must have all entries that were committed in earlier terms.
            is_older = self._committed_by[index] < core.term
            if is_older and index > core.log.base_index and core.log.term(index) != entry.term:
                raise Broken(f"leader completeness: {core.node_id:x} lacks {entry}")
        return True

    def applied(self, core: RaftView, entry: Entry, *, is_first: bool) -> None:
        """Check an entry that a node has applied."""
        if is_first:
            self._committed[entry.index] = entry
            self._committed_by[entry.index] = core.term
        if core.role != LEADER:
            return
        # Once a newer leader has replied to a client, older leaders must not send any more replies.
        if core.term < self._answering:
            self._lease_failed(f"{core.node_id:x} answers in {core.term} after {self._answering}")
        self._answering = max(self._answering, core.term)
        if is_first:
            voters = core.configuration.voters
            held = [node for node in voters if self.durable[node].has(entry)]
            if len(held) < core.configuration.majority:
                raise Broken(f"{entry} is answered, and on {len(held)} disks only")
