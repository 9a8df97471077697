"""Replaces a leader that a majority follows, but that can't serve.

Its heartbeats may arrive while its entries don't, as with a wrong MTU. Each follower therefore says
in its heartbeat replies which entries it has received, whether or not they are on its disk. Or the
replies may come too late to renew the leader lease, because the leader is far from the others.
"""

from ticketing_server.raft.timing import Timing

UNDELIVERED = "undelivered"
LATE = "late"


class Delivery:
    """Tracks whether the entries that a leader sends reach one peer."""

    def __init__(self) -> None:
        """Start with nothing sent."""
        self.sent = 0
        """The last index of the latest entries or snapshot that the peer was sent."""
        self._received = 0
        self._missing_from_ns: int | None = None
        self.missing_ns = 0
        """For how long the peer's replies have shown that nothing arrives."""

    def reported(self, received: int | None, now_ns: int) -> None:
        """Record the last index that the peer has received, or None if that shows nothing."""
        if received is None or received >= self.sent:
            self._missing_from_ns = None
        elif self._missing_from_ns is None or received > self._received:
            self._missing_from_ns = now_ns
        self._received = received or 0
        self.missing_ns = 0 if self._missing_from_ns is None else now_ns - self._missing_from_ns


class CampaignBackoff:
    """Delays the campaigns of a node that couldn't serve as the leader, so that another wins."""

    def __init__(self, timing: Timing) -> None:
        """Start as a node that has never stepped down."""
        self.last_ns: int | None = None
        """When this node last stepped down because it couldn't serve."""
        self.cause = ""
        """Why it did: `UNDELIVERED` or `LATE`."""
        self._timing = timing
        self._backoff_ns = 0

    def add(self, cause: str, now_ns: int) -> None:
        """Record that this node steps down. Its campaign back-off doubles each time."""
        timing = self._timing
        doubled_ns = min(2 * self.backoff_ns(now_ns), timing.backoff_max_ns)
        self._backoff_ns = max(timing.backoff_ns, doubled_ns)
        self.last_ns = now_ns
        self.cause = cause

    def backoff_ns(self, now_ns: int) -> int:
        """Return how long the cluster must lack a leader before this node campaigns.

        The node can't abstain for good, because it may be the only one with all entries.
        """
        if self.last_ns is None or now_ns - self.last_ns >= self._timing.backoff_reset_ns:
            return 0
        return self._backoff_ns

    def is_backing_off(self, heard_ns: int | None, now_ns: int) -> bool:
        """Return whether to leave the election to others. `heard_ns` is the last leader's sign."""
        return now_ns - max(heard_ns or 0, self.last_ns or 0) < self.backoff_ns(now_ns)

    def had_no_successor(self, heard_ns: int | None, now_ns: int) -> bool:
        """Return whether this node has recently stepped down, and no other node took over."""
        return bool(self.backoff_ns(now_ns)) and (heard_ns or 0) <= (self.last_ns or 0)
