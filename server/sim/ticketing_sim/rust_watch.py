"""Lets the simulator inspect the compiled lock table when the server is in memory mode."""

from collections.abc import Callable
from typing import Any

from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.protocol.session import Session
from ticketing_server.protocol.wire import Command
from ticketing_server.table import batches
from ticketing_server.table.batches import Run
from ticketing_server.table.link import TableLink
from ticketing_server.table.python import image
from ticketing_server.table.python.lock_table import LockTable


class RustWatch:
    """Wraps a dispatcher's inbox in order to record each batch of commands."""

    def __init__(
        self, dispatcher: MemoryDispatcher, check: Callable[[LockTable, int, list[Run]], None]
    ) -> None:
        """Install the proxy in `dispatcher`.

        After each batch of commands, `check` is called with a copy of the table, the time and the
        commands.
        """
        self._inbox, self._table = dispatcher._inbox, dispatcher.table
        self.late = self._inbox.late
        dispatcher._inbox = self
        self._check = check
        self._links: dict[int, TableLink] = {}
        self._sessions: dict[int, Session] = {}
        self._runs: list[Run] = []

    def connect(self, link: TableLink) -> None:
        """Record a new connection."""
        self._links[link.number] = link
        self._sessions[link.number] = Session(bytes(32))
        self._sessions[link.number].version = link.protocol
        self._record(batches.connect(link))
        self._inbox.connect(link)

    def feed(self, number: int, data: bytes) -> Any:
        """Record requests of version 4 or 5."""
        self._runs.append((self._links[number], self._sessions[number].take(data, []).commands))
        return self._inbox.feed(number, data)

    def add(self, number: int, commands: list[Command]) -> None:
        """Record version 3 requests."""
        self._runs.append((self._links[number], commands))
        self._inbox.add(number, commands)

    def force_release(self, token: bytes, key: bytes) -> None:
        """Record an operator's forced release."""
        self._record(batches.force_release(token, key))
        self._inbox.force_release(token, key)

    def detach(self, number: int) -> None:
        """Record a disconnection."""
        self._record(batches.detach(self._links[number]))
        self._inbox.detach(number)

    def turn(self, now_ns: int) -> Any:
        """Execute the recorded commands, and check the table."""
        result = self._inbox.turn(now_ns)
        runs, self._runs = self._runs, []
        self._check(image.load(LockTable, b"".join(self._table.pieces())), now_ns, runs)
        return result

    def _record(self, run: batches.TurnRun) -> None:
        self._runs.append((run.link, run.commands))
