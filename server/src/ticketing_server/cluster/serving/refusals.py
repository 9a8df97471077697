"""Refuses the requests that can't be logged.

That is the case if the node doesn't lead, if its log can't grow, or if its peers are too old.
"""

from collections.abc import Iterable, Mapping

from ticketing_server.cluster.turn_queue import TurnQueue
from ticketing_server.dispatcher.connections import Connection
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.protocol.session import Parsed
from ticketing_server.protocol.wire import Command
from ticketing_server.table import batches

_NOT_LEADING = "this node does not lead; nothing was done"
_UPGRADE_PENDING = (
    "limits and inspect need every node of the cluster to be upgraded and connected; nothing was"
    " done"
)
DISK_FULL = "the disk is full"
LOG_GONE = "the data directory is gone"


class Refusals:
    """Knows whether the log takes requests, and answers those that it doesn't take."""

    def __init__(
        self,
        connections: Mapping[int, Connection],
        with_output: dict[int, Connection],
        errors: dict[int, int],
        *,
        is_standalone: bool,
    ) -> None:
        """The three dictionaries are the dispatcher's own."""
        self._connections = connections
        self._with_output = with_output
        self._errors = errors
        self._is_standalone = is_standalone
        self.is_disk_full = False
        self.full_cause = DISK_FULL
        self.only_ends_leases = False

    @property
    def refuses_all(self) -> bool:
        """Whether even the requests of served connections are refused."""
        return self.only_ends_leases or (self.is_disk_full and self._is_standalone)

    def refuse(self, connection: Connection, commands: list[Command]) -> None:
        """Answer each of these requests with `not_serving`."""
        is_full = self._is_standalone or self.only_ends_leases
        text = f"{self.full_cause}; nothing was done" if is_full else _NOT_LEADING
        self._errors[c.ERROR_NOT_SERVING] += len(commands)
        connection.out += [
            wire.error(c.ERROR_NOT_SERVING, text, request_id) for _, request_id, _, _ in commands
        ]
        self._with_output[connection.number] = connection

    def refuse_queued(self, queue: TurnQueue, unsynced: Iterable[batches.TurnRun]) -> None:
        """Reject the clients' requests in `unsynced` and `queue`, and queue the other commands."""
        runs = [*unsynced]
        queue.applied(runs)
        runs += queue
        queue.clear()
        for run in runs:
            connection = self._connections.get(run.link.number)
            if run.kind not in (batches.FRAMES, batches.COMMANDS):
                queue.add(run)
            elif connection is not None and connection.link is run.link:
                self.refuse(connection, batches.commands_in(run.kind, run.body))

    def refuse_sharing(self, connection: Connection, taken: Parsed) -> Parsed:
        """Answer the requests that old nodes couldn't read from the log, and return the others."""
        refused = {
            place: request_id
            for place, (op, request_id, _, _) in enumerate(taken.commands)
            if op in wire.SHARING_OPS
        }
        if not refused:
            return taken
        code = c.ERROR_UPGRADE_PENDING
        self._errors[code] += len(refused)
        connection.out += [wire.error(code, _UPGRADE_PENDING, each) for each in refused.values()]
        return taken.without(refused)
