"""Decides how long `close` waits for a server."""

from ticketing._core.deadlines import NS_PER_MS
from ticketing._wire import constants_gen as c

_TIMEOUT_NS = c.CLIENT_CLOSE_TIMEOUT_MS * NS_PER_MS
_TOTAL_NS = 5 * _TIMEOUT_NS
_TICK_NS = 50 * NS_PER_MS


class CloseTimer:
    """Counts the time of `close` in short ticks, because only a late timer shows a stall."""

    def __init__(self, now_ns: int, *, in_round: bool = False) -> None:
        self.rounds_left = 2 if in_round else 1
        """A round from before the call doesn't count, because the server may have started since."""
        self._called_ns = self._due_ns = now_ns
        self._end_ns = now_ns + _TIMEOUT_NS

    def tick(self, now_ns: int) -> int | None:
        """Return when to tick again, or None if the time is up."""
        late_ns = now_ns - self._due_ns
        limit_ns = self._called_ns + _TOTAL_NS
        if self._due_ns < self._called_ns + _TIMEOUT_NS:
            self._end_ns += late_ns  # even past the limit, or one long stall would leave keys held
        elif self.rounds_left > 0 and self._end_ns < limit_ns:
            self._end_ns = min(self._end_ns + late_ns, limit_ns)
        self._due_ns = min(now_ns + _TICK_NS, self._end_ns)
        return self._due_ns if now_ns < self._end_ns else None
