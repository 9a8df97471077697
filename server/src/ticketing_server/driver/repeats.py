"""Drops repeated lines about slow holds, so that one busy key can't use up the rate limit."""

from __future__ import annotations

from dataclasses import dataclass
from typing import cast

from ticketing_server.driver.logger import Logger, Value
from ticketing_server.table.reports import Event

WINDOW_S = 60.0
REMEMBERED_MAX = 512
"""More lines than the rate limits of both events allow in one window."""


@dataclass(slots=True)
class _Line:
    logged_s: float
    held_ns: int
    repeats: int = 0


class Repeats:
    """The last line for each combination of event, keys and reason."""

    def __init__(self) -> None:
        self._lines: dict[int, _Line] = {}
        """Oldest first, and by hash, because a set's keys can be large."""

    def admit(self, log: Logger, event: Event, now_s: float) -> dict[str, Value] | None:
        """Like `Logger.admit`, but count and drop a repeat before it reaches the rate limit."""
        subject = hash((event.name, event.fields["keys"], event.fields["reason"]))
        held_ns = cast("int", event.fields["held_ns"])
        last = self._lines.get(subject)
        if last and now_s < last.logged_s + WINDOW_S and held_ns < 2 * last.held_ns:
            last.repeats += 1
            return None
        if (added := log.admit(now_s, event.name)) is None:
            return None
        self._lines.pop(subject, None)
        self._lines[subject] = _Line(now_s, held_ns)
        if len(self._lines) > REMEMBERED_MAX:
            del self._lines[next(iter(self._lines))]
        return {"repeats": last.repeats, **added} if last and last.repeats else added
