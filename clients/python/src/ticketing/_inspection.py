"""What `inspect` returns."""

from collections.abc import Iterable
from dataclasses import dataclass

from ticketing._wire import constants_gen as c
from ticketing._wire.frames import WireHolder


@dataclass(frozen=True, slots=True)
class Holder:
    """One ticket that holds a key."""

    token: int
    """The ticket's fencing token."""
    limit: int | None
    """How many holders the ticket tolerates: 1 if it is exclusive, and None for a reader."""
    remaining: float
    """The number of seconds that were left of its lease."""
    label: str
    """Its client's label, such as `web-1:4711;python/0.1.0`, or "" if that isn't connected."""

    @property
    def shared(self) -> bool:
        """Whether the ticket is a reader's."""
        return self.limit is None

    @property
    def name(self) -> str:
        """Its client's name: the label without the language and version."""
        return self.label.rsplit(";", 1)[0]


@dataclass(frozen=True, slots=True)
class Inspection:
    """Who held a key when the server answered. It may have changed since."""

    holders: tuple[Holder, ...]
    """The 16 oldest holders at most, oldest first."""
    holder_count: int
    """How many tickets hold the key."""
    waiter_count: int
    """How many requests wait for the key."""
    paused_for: float
    """For how many more seconds the server grants nothing after a restart or a restore, or 0."""


def inspection_of(
    holder_count: int, waiter_count: int, paused_ms: int, oldest: Iterable[WireHolder]
) -> Inspection:
    """Convert the fields of the server's reply."""
    holders = tuple(
        Holder(token, None if limit == c.HOLDER_LIMIT_SHARED else limit, left_ms / 1000, label)
        for token, limit, left_ms, label in oldest
    )
    return Inspection(holders, holder_count, waiter_count, paused_ms / 1000)
