"""Defines the lock history format and checks histories for safety violations.

A history records which tickets each client held, and when. It is a text file with one JSON object
per line. All times are in nanoseconds. All clients use the same clock, which keeps running while
the machine is suspended.
"""

import itertools
import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, field

FAULTS_SHOWN = 10
TOKEN_FLOOR_SHIFT = 20
"""A new leader computes its first token by shifting a timestamp left by this many bits.

The timestamp is the Unix time, in milliseconds, at which the leader was elected.
"""


@dataclass(frozen=True)
class Holding:
    """A record of when a client believed that it held a ticket.

    The interval begins when the client receives the ticket. It ends when the client starts to
    release the ticket or when the lease expires, whichever comes first. If two intervals for the
    same key overlap, two clients believed that they held the key at the same time.
    """

    who: str
    keys: tuple[str, ...]
    token: int
    began_ns: int
    ended_ns: int
    lost: str = ""
    """The reason the ticket was lost before its lease expired, or "" if it wasn't lost."""
    was_released: bool = False
    """Whether the server confirmed the release."""
    limit: int = 1
    """How many holders of its key the ticket tolerates, including itself."""


@dataclass(frozen=True)
class Failure:
    """A client call that failed with an unexpected error."""

    who: str
    call: str
    text: str
    at_ns: int


@dataclass
class History:
    """The tickets and failed calls recorded by clients."""

    holdings: list[Holding] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)

    def add(self, other: History) -> None:
        """Merge in the entries from another history recorded over the same period."""
        self.holdings += other.holdings
        self.failures += other.failures


def to_line(entry: Holding | Failure) -> str:
    """Format a history entry as a single line."""
    return json.dumps(asdict(entry), separators=(",", ":"))


def parse(text: str) -> History:
    """Parse a history, ignoring any incomplete last line left by a crash."""
    history = History()
    for line in text.splitlines(keepends=True):
        if not line.endswith("\n"):
            break
        entry = json.loads(line)
        if "call" in entry:
            history.failures.append(Failure(**entry))
        else:
            history.holdings.append(Holding(**{**entry, "keys": tuple(entry["keys"])}))
    return history


def faults(history: History) -> list[str]:
    """Return a description of each safety violation in the history.

    It is a violation if a token is issued twice, a key has more holders at once than one of them
    tolerates, or a ticket is lost before its lease expires.
    """
    exclusive = [one for one in history.holdings if one.limit == 1]
    found = [*_granted_twice(history.holdings), *_overlaps(exclusive)]
    for key, together in _at_each_grant(history.holdings):
        limits = [one.limit for one in together]
        if max(limits) > 1 and len(together) > min(limits):
            who = ", ".join(f"{one.who} (token {one.token})" for one in together)
            found.append(f"{key}: {len(together)} holders with a limit of {min(limits)}: {who}")
    found += [
        f"{one.who} lost token {one.token} of {'+'.join(one.keys)} too early: {one.lost}"
        for one in history.holdings
        if one.lost
    ]
    return found


def most_holders(holdings: Iterable[Holding]) -> int:
    """Return the highest number of tickets that held one key at the same time."""
    return max((len(together) for _, together in _at_each_grant(holdings)), default=0)


def summary(found: Sequence[str]) -> str:
    """Return a message that lists the first few faults and says how many more there are."""
    more = len(found) - FAULTS_SHOWN
    return "; ".join(found[:FAULTS_SHOWN]) + (f"; and {more} more" if more > 0 else "")


def _granted_twice(holdings: Iterable[Holding]) -> Iterator[str]:
    seen: dict[int, Holding] = {}
    for one in holdings:
        other = seen.setdefault(one.token, one)
        if other is not one:
            yield f"token {one.token} was granted to {other.who} and to {one.who}"


def _by_key(holdings: Iterable[Holding]) -> list[tuple[str, list[Holding]]]:
    by_key: dict[str, list[Holding]] = {}
    for one in holdings:
        for key in one.keys:
            by_key.setdefault(key, []).append(one)
    return sorted(by_key.items())


def _at_each_grant(holdings: Iterable[Holding]) -> Iterator[tuple[str, list[Holding]]]:
    """Yield a key and all its holders for each moment at which a client received a ticket."""
    for key, of_key in _by_key(holdings):
        together: list[Holding] = []
        for one in sorted(of_key, key=lambda one: one.began_ns):
            together = [*(other for other in together if other.ended_ns > one.began_ns), one]
            yield key, together


def _overlaps(holdings: Iterable[Holding]) -> Iterator[str]:
    for key, of_key in _by_key(holdings):
        of_key.sort(key=lambda one: one.token)
        longest = of_key[0]
        for one in of_key[1:]:
            if one.began_ns < longest.ended_ns:
                overlap_ms = (longest.ended_ns - one.began_ns) / 1e6
                yield (
                    f"{key}: {one.who} had token {one.token} {overlap_ms:.3f} ms before"
                    f" {longest.who} ended token {longest.token}"
                )
            if one.ended_ns > longest.ended_ns:
                longest = one


def order_faults(granted: Sequence[tuple[str, int]]) -> list[str]:
    """Describe every ticket that was granted out of order.

    `granted` contains a (client name, token) pair for each ticket, in the expected grant order.
    """
    return [
        f"{later} (token {second}) was granted before {earlier} (token {first})"
        for (earlier, first), (later, second) in itertools.pairwise(granted)
        if second <= first
    ]


@dataclass(frozen=True)
class Mark:
    """The time at which a node was killed, stopped or suspended."""

    at_ns: int
    unix_ms: int


def first_grants_ms(holdings: Sequence[Holding], marks: Sequence[Mark]) -> list[float | None]:
    """Return the time, in ms, from each node failure to the new leader's first grant.

    `marks` contains the failure times. An entry in the result is None if no client got a ticket
    from the new leader before the next failure. Grants that arrive late from the old leader are
    ignored. They are easy to recognise: each leader derives its first token from its election time,
    so the old leader's tokens are lower.
    """
    times: list[float | None] = []
    ends = [mark.at_ns for mark in marks[1:]]
    for mark, end_ns in itertools.zip_longest(marks, ends):
        floor = mark.unix_ms << TOKEN_FLOOR_SHIFT
        found = [
            one.began_ns
            for one in holdings
            if one.token >= floor
            and one.began_ns >= mark.at_ns
            and (end_ns is None or one.began_ns < end_ns)
        ]
        times.append((min(found) - mark.at_ns) / 1e6 if found else None)
    return times


def percentile(values: Sequence[float], percent: int) -> float:
    """Return the given percentile of `values`, using the nearest-rank method."""
    ordered = sorted(values)
    return ordered[max(0, -(-len(ordered) * percent // 100) - 1)]
