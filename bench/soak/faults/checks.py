"""Defines what a soak with faults records, and finds the violations in that record."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate

from ticketing_conformance.cluster import history
from ticketing_conformance.cluster.history import History, Holding


@dataclass(frozen=True, kw_only=True)
class Grant(Holding):
    """A holding, with the kind of its request and the time at which the client made it."""

    kind: str
    asked_ns: int


@dataclass(frozen=True)
class Place:
    """A waiter that stood in a queue during a fault."""

    who: str
    token: int
    was_away: bool = False
    """Whether its client reconnected while the queue moved. Others may then overtake it."""


@dataclass
class Record:
    """Everything that the clients and the nodes reported."""

    grants: list[Grant] = field(default_factory=list)
    queues: list[list[Place]] = field(default_factory=list)
    """One queue per fault, in the order in which its waiters joined."""
    checksums: list[tuple[int, list[str]]] = field(default_factory=list)
    """Log indexes, each with the checksums that the nodes had there."""
    errors: list[str] = field(default_factory=list)
    """Failed calls, crashes, and waits that didn't end."""
    events: Counter[str] = field(default_factory=Counter)
    """How often each fault happened, and how often each program led."""

    def counts(self) -> Counter[str]:
        """Return how often each event happened, including those that the history shows."""
        counts = self.events + Counter(f"grants: {grant.kind}" for grant in self.grants)
        judged = (sum(not place.was_away for place in queue) for queue in self.queues)
        counts[PLACES] = sum(places for places in judged if places > 1)
        counts[COMPARISONS] = len(self.checksums)
        for kind, name in ((SEMAPHORE, MOST_OF_SEMAPHORE), (READER, MOST_READERS)):
            most = history.most_holders(grant for grant in self.grants if grant.kind == kind)
            counts[name] = most if most > 1 else 0
        return counts


SEMAPHORE, READER = "semaphore", "reader"
PLACES = "checked: places in queues"
COMPARISONS = "checked: checksums of all nodes"
MOST_OF_SEMAPHORE = "shared: most holders of a semaphore"
MOST_READERS = "shared: most readers of a key"


def missing(record: Record, expected: Iterable[str]) -> list[str]:
    """Return the events that haven't happened, among `expected` and those that every run needs."""
    counts = record.counts()
    required = (*expected, PLACES, COMPARISONS, MOST_OF_SEMAPHORE, MOST_READERS)
    return [name for name in required if not counts[name]]


def problems(record: Record, expected: Iterable[str]) -> list[str]:
    """Describe every violation, and every event of `expected` that never happened."""
    return [
        *record.errors,
        *history.faults(History(list(record.grants))),
        *_falling_tokens(record.grants),
        *_falling_tokens_of_keys(record.grants),
        *_lost_places(record.queues),
        *(
            f"the checksums differ at entry {index}: {' '.join(checksums)}"
            for index, checksums in record.checksums
            if len(set(checksums)) > 1
        ),
        *(f"never happened: {name}" for name in missing(record, expected)),
    ]


def _falling_tokens(grants: Sequence[Grant]) -> Iterator[str]:
    """Compare each token with all that had arrived before its request, whatever their keys."""
    arrived = sorted(grants, key=lambda grant: grant.began_ns)
    times = [grant.began_ns for grant in arrived]
    highest = list(accumulate((grant.token for grant in arrived), max))
    for grant in arrived:
        earlier = bisect_left(times, grant.asked_ns)
        if earlier and grant.token < highest[earlier - 1]:
            yield (
                f"a token fell: {grant.who} got {grant.token},"
                f" but asked after {highest[earlier - 1]} was granted"
            )


def _falling_tokens_of_keys(grants: Sequence[Grant]) -> Iterator[str]:
    """Apply the fencing rule for readers and writers to each key, in the order of the grants."""
    seen: Counter[str] = Counter()
    written: Counter[str] = Counter()
    for grant in sorted(grants, key=lambda grant: grant.began_ns):
        for key in grant.keys:
            floor = (seen if grant.limit == 1 else written)[key]
            if grant.token < floor:
                yield f"a token of {key} fell: {grant.who} got {grant.token} after {floor}"
            seen[key] = max(seen[key], grant.token)
            if grant.limit == 1:
                written[key] = max(written[key], grant.token)


def _lost_places(queues: Iterable[Sequence[Place]]) -> Iterator[str]:
    for number, queue in enumerate(queues, 1):
        order = [(place.who, place.token) for place in queue if not place.was_away]
        for fault in history.order_faults(order):
            yield f"a place was lost in round {number}: {fault}"
