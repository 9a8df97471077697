"""Notices clients that a follower sends to the leader, but that don't arrive there.

The nodes can't see a firewall in front of the leader's client port. They see only its effects: a
client that retries comes back to the followers, and the leader welcomes no new clients.
"""

from collections import OrderedDict
from typing import NamedTuple

from ticketing_server.cluster.relaying import Relaying
from ticketing_server.dispatcher.base import SECOND
from ticketing_server.table.deadlines import MS

RETURNING_NS = 10 * SECOND
"""How long a client must keep coming back before it counts.

A failover, a client's scouts and its search for the leader behind a load balancer all end sooner.
"""
GAP_NS = 8 * SECOND
"""A client that stays away for longer has found the leader, or has given up.

Between two visits, a client may spend 5 s on a handshake with the leader and 1.5 s on back-off.
"""
SLOW_RETURN_NS = 900 * MS
"""A client that comes back after this long has probably timed out at the leader."""
STUCK_SLOW_RETURNS = 2
"""A client behind a load balancer may time out once, and then still find the leader."""
STUCK_RETURNS = 13
"""A load balancer sends one client in 16,000 to the same follower this often before the leader.

A new client gives up after 30 returns.
"""
CLIENTS_MAX = 4096
"""The most clients that a follower remembers. Any others can't mark their hosts meanwhile."""
REPORTED_MAX = 1024
WARNING_INTERVAL_NS = 60 * SECOND


class _Visits(NamedTuple):
    first_ns: int
    last_ns: int
    returns: int = 0
    slow_returns: int = 0


class Redirects:
    """Counts both ends of the way from a follower to the leader."""

    def __init__(self) -> None:
        self.new_clients = 0
        """The clients that this node sent to the leader after their very first hello.

        Later hellos are left out, because they may come from scouts, which never go to the leader.
        """
        self.leader_welcomes = 0
        """The connections that this node has welcomed as the leader."""
        self.relaying = Relaying()
        self._visits: OrderedDict[bytes, _Visits] = OrderedDict()
        """The clients that were sent to the current leader, with the latest visitor last."""
        self._next_warning_ns = 0

    def add(self, client: bytes, hello_number: int, now_ns: int, host: str = "") -> bool:
        """Record that a client was sent to the leader, and return whether a warning is due.

        If the client is stuck, mark its `host`, unless that is empty.
        """
        self.new_clients += hello_number == 1
        visits = self._visits
        while visits and now_ns - next(iter(visits.values())).last_ns > GAP_NS:
            visits.popitem(last=False)
        own = _Visits(now_ns, now_ns)
        if (old := visits.pop(client, None)) is not None:
            is_slow = now_ns - old.last_ns >= SLOW_RETURN_NS
            own = _Visits(old.first_ns, now_ns, old.returns + 1, old.slow_returns + is_slow)
        # If newcomers evicted others, nobody in a large crowd would be remembered for long enough.
        if len(visits) < CLIENTS_MAX:
            visits[client] = own
        is_stuck = own.returns >= STUCK_RETURNS or own.slow_returns >= STUCK_SLOW_RETURNS
        is_stuck = is_stuck or self.relaying.was_stuck(host, client, now_ns)
        is_marked_again = is_stuck and host != "" and self.relaying.mark(host, now_ns, client)
        is_returning = is_marked_again or now_ns - own.first_ns >= RETURNING_NS
        if not is_returning or now_ns < self._next_warning_ns:
            return False
        self._next_warning_ns = now_ns + WARNING_INTERVAL_NS
        return True

    def returning(self, now_ns: int) -> int:
        """Return the number of clients that keep coming back, relayed or not, up to a limit."""
        redirected = sum(
            last_ns - first_ns >= RETURNING_NS and now_ns - last_ns <= GAP_NS
            for first_ns, last_ns, _, _ in self._visits.values()
        )
        return min(max(redirected, self.relaying.cut_off(now_ns)), REPORTED_MAX)

    def forget_visits(self) -> None:
        """Start again, because the leader has changed."""
        self._visits.clear()
