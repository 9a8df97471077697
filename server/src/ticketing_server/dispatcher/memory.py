"""The memory-mode dispatcher, which applies requests directly to the lock table.

See `interface.Dispatcher` for how a driver uses it.
"""

from collections.abc import Sequence
from dataclasses import replace

from ticketing_server.dispatcher.base import PART_BYTES, BaseDispatcher
from ticketing_server.dispatcher.connections import Connection
from ticketing_server.dispatcher.interface import Output
from ticketing_server.dispatcher.load import Load, load_of
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.protocol.auth import NamedSecret
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.session import Closing, Session
from ticketing_server.table.deadlines import NEVER
from ticketing_server.table.interface import Table
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.table import PythonTable

PART_BYTES_OF_SETS = 1024
"""The read size used instead of `PART_BYTES` while multi-key requests are waiting.

In that state, any request can be expensive. If a connection closes, all requests already read from
it must be processed at once. A smaller read size limits that burst of work.
"""


def first_token(unix_ms: int) -> int:
    """Return the first token to grant after startup.

    It is derived from the wall clock, because memory mode doesn't persist tokens.
    """
    return unix_ms << 20


class MemoryDispatcher(BaseDispatcher):
    """The memory-mode dispatcher; see `interface.Dispatcher`.

    `first_token` must be higher than any token granted by a previous server run.
    """

    def __init__(self, first_token: int, table_type: type[Table] = PythonTable) -> None:
        super().__init__()
        self.table = table_type(first_token)
        self._inbox = self.table.inbox()
        self.late = self._inbox.late
        self._was_heavy = False

    # Called by the driver

    def feed(self, connection: int, data: bytes, now_ns: int) -> None:
        """Handle the data from one socket read; see `Dispatcher.feed`."""
        fed = self._direct.get(connection)
        if fed is None:
            super().feed(connection, data, now_ns)
            return
        self.received_bytes += len(data)
        fed.heard_ns = now_ns
        unusual = self._inbox.feed(connection, data)
        if unusual is not None:
            self._handle_pings_and_errors(fed, *unusual)

    def configure(self, limits: Limits, secrets: Sequence[NamedSecret], now_ns: int) -> None:
        """See `Dispatcher.configure`."""
        super().configure(limits, secrets, now_ns)
        self.table.configure(limits, now_ns)

    def part_bytes(self, connection: int) -> int:
        """See `Dispatcher.part_bytes`."""
        if not (self.late or self.table.waiting_sets):
            return PART_BYTES
        return 0 if connection in self.late else PART_BYTES_OF_SETS

    def end_turn(self, now_ns: int) -> tuple[list[Output], int | None]:
        """See `interface.EndTurn`."""
        self.now_ns = now_ns
        timers = self._timers
        if now_ns >= timers.earliest_ns:
            self._do_timers(now_ns)
        replies, wake_at, has_reports = self._inbox.turn(now_ns)
        while has_reports:
            self._name_events()
            refused = self.table.take_refused()
            if not refused:
                break
            for number, frame in refused:
                self._close_refused(number, frame)
            more, wake_at, has_reports = self._inbox.turn(now_ns)
            replies += more
        if self._limits.weight is not None:
            self._limit_weight(now_ns)
        wake_at = min(wake_at, timers.earliest_ns)
        return self._outputs(replies), None if wake_at == NEVER else wake_at

    def _limit_weight(self, now_ns: int) -> None:
        """Under a cap on memory, admit only what the table's load has room for."""
        limits = self._limits
        load = load_of(self.table, limits)
        self.table.admit_waiting_sets(load is Load.LIGHT)
        if load is Load.HEAVY:
            limits = replace(limits, held_keys=min(limits.held_keys, self.table.held_keys))
        elif not self._was_heavy:
            return
        self._was_heavy = load is Load.HEAVY
        self.table.configure(limits, now_ns)

    # Connections

    def _connected(self, connection: Connection, link: TableLink) -> None:
        self._inbox.connect(link)

    def _receive(self, connection: Connection, link: TableLink, data: bytes) -> None:
        session = connection.session
        if isinstance(session, Session):
            # From the end of the handshake, the inbox parses the frames.
            self._direct[link.number] = connection
            if unusual := self._inbox.feed(link.number, session.rest):
                self._handle_pings_and_errors(connection, *unusual)
            session.rest = b""
            return
        _, commands, closing = session.take(data, connection.out)
        if commands:
            self._inbox.add(link.number, commands)
        if connection.out:
            self._with_output[link.number] = connection
        if closing is not None:
            self._close(connection, closing)

    def _handle_pings_and_errors(self, fed: Connection, pongs: bytes, invalid: bytes) -> None:
        """Answer pings, and close the connection if a frame is invalid."""
        if pongs:
            fed.out.append(pongs)
            self._with_output[fed.number] = fed
        if invalid:
            # The inbox only reports that the frame is invalid. Parse it here to find out why.
            bad = wire.split(invalid, [], fed.session.version).bad
            if bad is None:
                raise AssertionError(f"the two frame parsers disagree about {invalid[:32]!r}")
            self._close(fed, Closing(c.ERROR_BAD_FRAME, bad.text, bad.request_id))

    def _disconnected(self, connection: Connection, link: TableLink) -> None:
        self._inbox.detach(link.number)

    def _force_release(self, token: bytes, key: bytes) -> bool:
        self._inbox.force_release(token, key)
        return True

    def _check_silence(self, connection: Connection, now_ns: int) -> None:
        if connection.number in self.late:
            # The connection may only look idle because the server has paused reading from it, so
            # reset its idle timer.
            connection.heard_ns = now_ns
        super()._check_silence(connection, now_ns)
