"""The guarantees that must hold in every state of the search."""

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import NamedTuple


class Elected(NamedTuple):
    """The fact that a node has won an election."""

    term: int
    node: int


class Committed(NamedTuple):
    """The fact that a leader has committed an entry, by counting these voters."""

    at: int
    term: int
    leader_term: int
    voters: frozenset[int]


type Fact = Elected | Committed


class Terms(NamedTuple):
    """The terms in a log. The first is that of the entry `base`, with which its snapshot ends."""

    base: int
    terms: tuple[int, ...]

    def has(self, entry: Committed) -> bool:
        """Return whether the log or its snapshot has an entry."""
        offset = entry.at - self.base
        return offset < 0 or (offset < len(self.terms) and self.terms[offset] == entry.term)


class View(NamedTuple):
    """What the checks and the traces see of a node."""

    node: int
    role: str
    term: int
    may_answer: bool
    sees_loss: bool
    """Whether it believes that it or a peer has lost synced entries. No disk of a model does."""
    commit: int
    log: Terms
    disk: Terms
    disk_term: int


def violations(views: Sequence[View], facts: frozenset[Fact]) -> Iterator[str]:
    """Yield each broken guarantee: the name of its check, a colon, and what is wrong."""
    elections = sorted(fact for fact in facts if isinstance(fact, Elected))
    commits = sorted(fact for fact in facts if isinstance(fact, Committed))
    for one, other in combinations(elections, 2):
        if one.term == other.term:
            yield f"one leader: nodes {one.node} and {other.node} have both won term {one.term}"
    for first, second in combinations(commits, 2):
        if first.at == second.at and first.term != second.term:
            yield f"never replaced: two different entries are committed at index {first.at}"
    for entry in commits:
        disks = sum(view.disk.has(entry) for view in views if view.node in entry.voters)
        if 2 * disks <= len(entry.voters):
            yield f"on a majority: entry {entry.at} is on {disks} of {len(entry.voters)} disks"
    for view in views:
        yield from _violations_of(view, elections, commits)


def _violations_of(view: View, elections: list[Elected], commits: list[Committed]) -> Iterator[str]:
    node = f"node {view.node}"
    if view.may_answer and view.term < elections[-1].term:
        yield f"no late answer: {node} may answer after the election of node {elections[-1].node}"
    if view.commit > max((entry.at for entry in commits), default=1):
        yield f"on a majority: {node} has committed entry {view.commit} before any leader"
    if view.sees_loss:
        yield f"no false loss: {node} takes a healthy disk for an older copy"
    has_won = Elected(view.term, view.node) in elections
    for entry in commits:
        if view.log.has(entry):
            continue
        if entry.at <= view.commit:
            yield f"never replaced: {node} has committed another entry at index {entry.at}"
        if has_won and view.term > entry.leader_term:
            yield f"never replaced: {node} has won term {view.term} without entry {entry.at}"
