"""Tracks heartbeat rounds, which renew the leader lease.

An acknowledged round only proves that the leader had a majority when it *sent* the heartbeats. The
acknowledgements may be out of date by the time they are read, for example if the leader was
suspended while they sat in a socket buffer.
"""

from collections import deque

_KEPT = 32
"""How many rounds are remembered. A leader steps down if far fewer are unconfirmed."""


class Rounds:
    """Tracks heartbeat rounds within one term."""

    def __init__(self, now_ns: int) -> None:
        """Start tracking heartbeats. The election counts as heartbeat round 0."""
        self.last = 0
        """The number of the latest heartbeat round."""
        self.confirmed_sent_ns = now_ns
        """The send time of the latest heartbeat round that a majority has acknowledged."""
        self.confirmed = 0
        """The number of the latest heartbeat round that a majority has acknowledged."""
        self.begun_ns = now_ns
        """When the latest heartbeat round began."""
        self._sent_ns: deque[int] = deque(maxlen=_KEPT)

    def begin(self, now_ns: int) -> int:
        """Begin a heartbeat round and return its number."""
        self.last += 1
        self.begun_ns = now_ns
        self._sent_ns.appendleft(now_ns)
        return self.last

    def sent_ns(self, number: int) -> int | None:
        """Return when a round was sent, or None if it is too old or has never begun."""
        age = self.last - number
        return self._sent_ns[age] if 0 <= age < len(self._sent_ns) else None

    def confirm(self, number: int) -> None:
        """Record that a majority has acknowledged a heartbeat round.

        Stale acknowledgements are ignored.
        """
        if number > self.confirmed and (sent_ns := self.sent_ns(number)) is not None:
            self.confirmed = number
            self.confirmed_sent_ns = sent_ns
