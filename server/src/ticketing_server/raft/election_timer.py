"""Decides when a follower or candidate starts an election."""

from collections.abc import Iterator

from ticketing_server.raft.timing import Timing

_DOUBLINGS_MAX = 8
"""The maximum number of times that the delay between election attempts is doubled.

This is more than enough for the delay to reach the normal election timeout.
"""


class ElectionTimer:
    """A node's election timer, with jitter and back-off."""

    def __init__(self, timing: Timing, entropy: Iterator[int], now_ns: int) -> None:
        """Start with a normal election timeout."""
        self.deadline_ns = 0
        """When to start an election, unless the node hears from a leader first."""
        self.attempts = 0
        """How many elections in a row this node has started without a leader being elected."""
        self.sync_ns = 0
        """How long this node's last disk write took."""
        self.extra_ns = 0
        """The timeout extension: how much longer this node waits for a leader on slow links."""
        self._deferred_term = -1
        self._withdrew_term = -1
        self._timing = timing
        self._entropy = entropy
        self._was_stalled = False
        self._has_postponed = False
        self.restart(now_ns)

    def restart(self, now_ns: int) -> None:
        """Restart the timer with a normal election timeout."""
        min_ns = self._timing.election_min_ns + self.extra_ns
        self.deadline_ns = now_ns + min_ns + self._draw(self._timing.election_span_ns)

    def retry(self, now_ns: int) -> None:
        """Set the deadline for the next attempt. The delay doubles with each failed attempt."""
        timing = self._timing
        doublings = min(self.attempts, _DOUBLINGS_MAX)
        delay_ns = (timing.retry_min_ns + self._draw(timing.retry_span_ns)) << doublings
        if delay_ns < timing.election_min_ns:
            self.deadline_ns = now_ns + delay_ns
        else:
            self.restart(now_ns)

    def postpone(self, now_ns: int, delay_ns: int) -> None:
        """Move the deadline back, because the replies have to wait for the voters' disks."""
        self.deadline_ns = max(self.deadline_ns, now_ns) + delay_ns

    def defer_campaign(self, now_ns: int, term: int) -> None:
        """Leave a node that got this one's pre-vote the time to sync before it asks for the vote.

        This happens only once in each of this node's terms, so that a node that can't win delays
        the election only once.
        """
        if term != self._deferred_term:
            self._deferred_term = term
            sync_grace_ns = min(2 * self.sync_ns, self._timing.sync_grace_max_ns)
            self.deadline_ns = max(self.deadline_ns, now_ns + sync_grace_ns)

    def withdraw(self, now_ns: int, term: int) -> bool:
        """Restart the timer and return True, if a pre-candidate should leave a rival its turn.

        Between regions, the nodes' timeouts often differ by less than a message takes. Like
        `defer_campaign`, this happens only once in each term.
        """
        if term == self._withdrew_term:
            return False
        self._withdrew_term = term
        self.restart(now_ns)
        return True

    def heard(self, now_ns: int) -> None:
        """Reset the timer after hearing from the leader."""
        self.attempts = 0
        self._was_stalled = self._has_postponed = False
        self.restart(now_ns)

    def leader_gone(self, heard_ns: int, *, is_first: bool) -> None:
        """Shorten the election timeout after losing the connection to the leader.

        `heard_ns` is when this node last heard from the leader. `is_first` is true if this node has
        the lowest slot number among the remaining nodes. That node gets a head start in the
        election, because it is the one that clients will try first.
        """
        timing = self._timing
        # Even the node with the lowest slot number adds a short delay. The other nodes may have
        # heard from the leader more recently, and so may not be ready to vote yet.
        span_ns = timing.leader_gone_span_ns
        delay_ns = span_ns // 10 if is_first else span_ns + self._draw(span_ns)
        if not self.attempts:
            self.deadline_ns = heard_ns + timing.election_min_ns + delay_ns

    def stalled(self) -> None:
        """Record that the process has stalled."""
        self._was_stalled = True

    def expire(self, now_ns: int, *, may_campaign: bool) -> bool:
        """Return whether to start an election now.

        If the deadline has passed but the node can't campaign yet, reset the timer.
        """
        if now_ns < self.deadline_ns:
            return False
        is_due = False
        if self._was_stalled and not self._has_postponed:
            # Messages from the leader may have arrived while this process was stalled. Postpone the
            # election once to allow time to read them.
            self._has_postponed = True
        elif may_campaign:
            self._has_postponed = False
            is_due = True
        self._was_stalled = False
        if not is_due:
            self.retry(now_ns)
        return is_due

    def _draw(self, span_ns: int) -> int:
        return next(self._entropy) % span_ns
