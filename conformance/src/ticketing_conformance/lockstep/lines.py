"""The lines that a replayer receives, and the effects with which it answers."""

from collections.abc import Sequence
from typing import NamedTuple

NS_PER_MS = 1_000_000
START_NS = 1_000_000 * NS_PER_MS
"""The time at which each trace begins."""

type Effect = Sequence[str]
"""The words of one thing that a core did, such as `done 3 ticket 101`."""


class Violation(Exception):
    """A core has broken an invariant. The text has no numbers, so shrinking keeps it the same."""


def require(holds: object, violation: str) -> None:
    """Raise Violation unless an invariant holds."""
    if not holds:
        raise Violation(violation)


class Exchange(NamedTuple):
    """A line, and a core's answer."""

    step: int
    """The index of the step under way. The end of a trace counts as one more step."""
    line: str
    answer: str


def effects_in(answer: str) -> list[Effect]:
    """Return the effects in an answer."""
    return [effect.split() for effect in answer.split(";")[:-1]]


def deadline_in(answer: str) -> int | None:
    """Return the time at which the core wants its next tick, if any."""
    deadline = answer.rpartition(";")[2]
    return None if deadline == "none" else int(deadline)
