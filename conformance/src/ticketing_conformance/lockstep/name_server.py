"""A model of the name server, and of the addresses that the nodes have now."""

from ticketing_conformance.lockstep.connection import ADDRESSES
from ticketing_conformance.lockstep.lines import NS_PER_MS, require

SHARED_NAME = "locks.test"
"""The name that resolves to the addresses of all nodes."""
NODE_NAMES = ("node1.test", "node2.test", "node3.test")
_GIVE_UP_MS = 20_011
"""How long a resolver waits for a silent name server."""


class NameServer:
    """Answers look-ups with the addresses that the nodes have at the time of the answer."""

    def __init__(self) -> None:
        self.addresses = dict(zip(ADDRESSES, ADDRESSES, strict=True))
        """Where each node is now."""
        self._behaviours: dict[str, tuple[str, int]] = {}
        """Each disturbed name's state, and the milliseconds that a slow look-up takes."""
        self._running: dict[str, tuple[int, bool]] = {}
        """When each running look-up ends, and whether it succeeds."""

    def disturb(self, host: str, state: str, ms: int) -> None:
        """Set how later look-ups of a name end."""
        self._behaviours[host] = state, ms

    def heal(self) -> None:
        """Answer all look-ups at once, including those that are running."""
        self._behaviours.clear()
        self._running = dict.fromkeys(self._running, (0, True))

    def ask(self, host: str, now_ns: int) -> None:
        """Begin a look-up."""
        require(host not in self._running, "two look-ups of a name run at once")
        state, slow_ms = self._behaviours.get(host, ("up", 0))
        delay_ms = {"slow": slow_ms, "silent": _GIVE_UP_MS}.get(state, 0)
        self._running[host] = now_ns + delay_ms * NS_PER_MS, state in ("up", "slow")

    def deadlines_ns(self) -> list[int]:
        """Return when the running look-ups end."""
        return [due_ns for due_ns, _ in self._running.values()]

    def end_one(self, now_ns: int) -> list[str]:
        """End a look-up that is due, if there is one, and return the words of its line."""
        for host, (due_ns, succeeds) in self._running.items():
            if due_ns <= now_ns:
                del self._running[host]
                return (
                    ["resolved", host, self._answer(host)] if succeeds else ["not_resolved", host]
                )
        return []

    def _answer(self, host: str) -> str:
        nodes = ADDRESSES if host == SHARED_NAME else [ADDRESSES[NODE_NAMES.index(host)]]
        return ",".join(self.addresses[node] for node in nodes)
