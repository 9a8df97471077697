"""Detects closed-loop callers, which send their next request as soon as they have a reply.

Such callers are served fastest if they all share one log entry. Left alone, they split into two
groups, and each waits for the other's commit before its own begins. The leader therefore waits a
moment for the callers that it has just answered. That would only delay requests that arrive at
random, so it does so only while the callers do come back.
"""

from collections.abc import Mapping

from ticketing_server.dispatcher.connections import Connection
from ticketing_server.table.interface import Replies

WAIT_SHARE = 0.75
"""The longest wait, as a share of the time that a commit takes. Missing an entry costs a commit."""
WAIT_MAX_NS = 4_000_000
_WATCHED_MAX = 8
"""How many of an entry's callers are watched, at most."""
_CONFIDENCE_MAX = 12
_CONFIDENCE_NEEDED = 8
_MISS_PENALTY = 2
"""A miss lowers the confidence by this much, and a hit raises it by 1."""


class Callers:
    """Watches the clients that a leader has answered."""

    def __init__(self, connections: Mapping[int, Connection]) -> None:
        """Start without expecting anybody."""
        self.are_closed_loop = False
        """Whether the answered clients have mostly come back in time."""
        self.expected = 0
        """How many requests the queue should have once those clients are back."""
        self.until_ns = 0
        """When the wait for them ends."""
        self._connections = connections
        self._confidence = 0
        self._commit_ns = 0
        """A moving average of the time from proposing an entry to answering it."""
        self._watched: Replies = []
        self._watched_ns = (0, 0)
        """The period in which the watched callers should come back."""

    def answered(
        self, replies: Replies, requests: int, queued: int, took_ns: int, now_ns: int
    ) -> None:
        """Record the `replies` to an entry of `requests`, while `queued` more are waiting."""
        self._commit_ns += (took_ns - self._commit_ns) // 8
        self.expected = queued + max(requests, len(replies))
        self.until_ns = now_ns + min(int(WAIT_SHARE * self._commit_ns), WAIT_MAX_NS)
        if now_ns > self._watched_ns[1]:
            self._judge()
            self._watched = replies[:: 1 + len(replies) // _WATCHED_MAX]
            self._watched_ns = (now_ns, self.until_ns)

    def _judge(self) -> None:
        """Raise the confidence if all watched callers came back in time, and lower it otherwise."""
        from_ns, until_ns = self._watched_ns
        for number, _ in self._watched:
            connection = self._connections.get(number)
            if connection is None or not from_ns < connection.heard_ns <= until_ns:
                self._confidence = max(self._confidence - _MISS_PENALTY, 0)
                break
        else:
            self._confidence = min(self._confidence + 1, _CONFIDENCE_MAX)
        self.are_closed_loop = self._confidence >= _CONFIDENCE_NEEDED
