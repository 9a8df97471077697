"""Finds out that a node runs in two processes, because its data directory was copied.

A process lives for one stretch of time. If it answers before and after another process of the same
node does, the two have run at once. Each answer must be to a question that was asked after the
previous answer had arrived, because a dead process's last frames can arrive late.
"""

from dataclasses import dataclass

from ticketing_server.peers.handshake import Hello

_PROCESSES_MAX = 8
"""How many processes of one slot are remembered. The one that answered last is never dropped."""


@dataclass(slots=True)
class _Process:
    first_ns: int
    """When its first answer arrived."""
    rival_ns: int | None = None
    """When another process of the same node was first known to have run after that."""


class Copies:
    """Tracks the processes of one node's peers."""

    def __init__(self) -> None:
        """Start without knowing any."""
        self._by_slot: dict[int, dict[tuple[int, int], _Process]] = {}
        self._copied: set[int] = set()

    def answered(self, hello: Hello, asked_ns: int, now_ns: int) -> bool:
        """Record an authenticated answer to a question from `asked_ns`.

        Return whether the sender's node is known to have run in two processes.
        """
        processes = self._by_slot.setdefault(hello.slot, {})
        key = (hello.node_id, hello.run)
        own = processes.pop(key, None) or _Process(now_ns)
        if own.rival_ns is not None and own.rival_ns < asked_ns:
            self._copied.add(hello.node_id)
        for (node_id, _), other in processes.items():
            if node_id == hello.node_id and other.rival_ns is None and other.first_ns < asked_ns:
                other.rival_ns = now_ns
        processes[key] = own
        if len(processes) > _PROCESSES_MAX:
            del processes[next(iter(processes))]
        return hello.node_id in self._copied
