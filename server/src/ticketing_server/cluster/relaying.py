"""Decides for which clients a follower relays, and for how long.

A follower must choose between relaying and greeting before it knows who has connected, so it marks
whole hosts. A mark may be a mistake, and a fault may be repaired. Every mark and every relay
therefore ends, which makes the clients try the leader again.
"""

from dataclasses import dataclass

from ticketing_server.dispatcher.base import SECOND
from ticketing_server.table.deadlines import MS

SETTLING_NS = 5 * SECOND
"""How long after a failover a follower marks no new host.

The new leader is busy with handshakes, so some clients time out there. Relays would add to that.
"""
LIFETIMES_NS = (15 * SECOND, 60 * SECOND, 300 * SECOND)
"""How long a relay lasts under a host's first mark, under its second, and under later ones."""
MARK_NS_MAX = 60 * SECOND
"""A mark lasts as long as its relays, up to this time, so it has ended before any of them does."""
MEMORY_NS = 60 * SECOND
"""How long a host is remembered after its last mark or relay."""
RETURN_NS = 8 * SECOND
"""A host still counts as cut off for this long after its relays and its mark have ended."""
IDLE_HOSTS_MAX = 4096
DIAL_GAP_NS = MS
DIAL_BURST = 256
OPENING_MAX = 64
"""The most relays that wait for the leader's greeting.

If the leader is slow or far away, a longer queue would time out, and that pauses all dials.
"""
FAILURE_PAUSE_NS = 500 * MS
SOCKETS_PER_RELAY = 2
_CONNECTIONS_PER_RELAY = 3
"""Relays may use two thirds of the connection limit. The rest is for redirecting other clients."""


@dataclass(slots=True)
class _Host:
    marks: int = 0
    """How often the host has been marked under the current leader."""
    marked_until_ns: int = 0
    marked_by: bytes = b""
    """The client that caused the last mark."""
    relays: int = 0
    returns_until_ns: int = 0
    known_until_ns: int = 0


def host_of(address: str) -> str:
    """Return a TCP client's address without its port."""
    return address.rpartition(":")[0]


class Relaying:
    """A follower's marks, and the number of its relays. The driver owns the sockets."""

    def __init__(self) -> None:
        self.relays = 0
        """The relays that are open or being opened."""
        self.leader: tuple[int, int] | None = None
        """The slot and term of the latest leader. If it changes, the driver closes all relays."""
        self._hosts: dict[str, _Host] = {}
        self._settled_ns = 0
        self._pruned_ns = 0
        self._dials_paid_ns = 0
        """When the dials so far would have ended, if each took `DIAL_GAP_NS`."""

    def record_leader(self, slot: int, term: int, now_ns: int) -> None:
        """Record who leads. Another leader may be within everybody's reach, so all marks end."""
        if self.leader not in (None, (slot, term)):
            self._settled_ns = now_ns + SETTLING_NS
            self._dials_paid_ns = 0
            for host in self._hosts.values():
                host.marks = host.marked_until_ns = 0
        self.leader = (slot, term)

    def was_stuck(self, name: str, client: bytes, now_ns: int) -> bool:
        """Return whether this client caused its host's last mark. Its next visit renews it."""
        host = self._hosts.get(name, _Host())
        return host.marks > 0 and host.marked_by == client and now_ns < host.known_until_ns

    def mark(self, name: str, now_ns: int, client: bytes = b"") -> bool:
        """Record that a client on this host can't reach the leader.

        Return True if this begins a new mark after an earlier one, which rules out a mistake.
        """
        if now_ns >= self._pruned_ns + SECOND:
            self._pruned_ns = now_ns
            hosts = self._hosts.items()
            self._hosts = {
                key: host for key, host in hosts if host.relays or now_ns < host.known_until_ns
            }
        host = self._hosts.get(name)
        if host is None:
            if now_ns < self._settled_ns or len(self._hosts) >= IDLE_HOSTS_MAX + self.relays:
                return False
            host = self._hosts[name] = _Host()
        if now_ns < host.marked_until_ns:
            return False
        host.marks += 1
        host.marked_by = client
        host.marked_until_ns = now_ns + min(_lifetime_ns(host), MARK_NS_MAX)
        host.known_until_ns = host.marked_until_ns + MEMORY_NS
        return host.marks > 1

    def begin(
        self, name: str, clients: int, limit: int, now_ns: int, opening: int = 0
    ) -> int | None:
        """Return how long to relay a new connection, in nanoseconds, or None to greet it.

        `clients` is the number of this node's own clients, and `limit` is `--max-connections`.
        `opening` is the number of relays that wait for the leader's greeting.
        Unless the result is None, `end` must follow.
        """
        host = self._hosts.get(name)
        relays = self.relays + 1
        if (
            host is None
            or now_ns >= host.marked_until_ns
            or _CONNECTIONS_PER_RELAY * relays > limit
            or clients + SOCKETS_PER_RELAY * relays > limit
            or opening >= OPENING_MAX
            or self._dials_paid_ns >= now_ns + DIAL_BURST * DIAL_GAP_NS
        ):
            return None
        self._dials_paid_ns = max(self._dials_paid_ns, now_ns) + DIAL_GAP_NS
        self.relays = relays
        host.relays += 1
        return _lifetime_ns(host)

    def dial_failed(self, now_ns: int) -> None:
        """Pause dialling, because the leader is busy, far away, or has refused."""
        self._dials_paid_ns = now_ns + FAILURE_PAUSE_NS + DIAL_BURST * DIAL_GAP_NS

    def end(self, name: str, now_ns: int) -> None:
        """Record that a relay has ended, or couldn't be opened."""
        host = self._hosts[name]
        self.relays -= 1
        host.relays -= 1
        host.returns_until_ns = max(now_ns, host.marked_until_ns) + RETURN_NS
        host.known_until_ns = max(host.known_until_ns, now_ns + MEMORY_NS)

    def cut_off(self, now_ns: int) -> int:
        """Return the number of relayed clients whose hosts have been marked more than once."""
        return sum(
            max(host.relays, now_ns < host.returns_until_ns)
            for host in self._hosts.values()
            if host.marks > 1
        )


def _lifetime_ns(host: _Host) -> int:
    return LIFETIMES_NS[min(host.marks, len(LIFETIMES_NS)) - 1]
