"""Simulates a server in memory mode."""

from collections.abc import Iterable
from random import Random
from typing import TYPE_CHECKING

from ticketing_server.dispatcher.interface import Output
from ticketing_server.dispatcher.memory import MemoryDispatcher, first_token
from ticketing_server.protocol.limits import Limits
from ticketing_server.table.batches import Run
from ticketing_server.table.python.lock_table import LockTable

from ticketing_sim.host import Host, PythonEnd
from ticketing_sim.rust_watch import RustWatch
from ticketing_sim.schedule import Clock
from ticketing_sim.streams import Stream
from ticketing_sim.table_checks import TableChecks, asked_by
from ticketing_sim.table_view import view

if TYPE_CHECKING:
    from ticketing_sim.world import World


class StandaloneHost(Host):
    """A server in memory mode.

    After a restart, it grants no locks until all earlier leases have expired.
    """

    dispatcher: MemoryDispatcher

    def __init__(
        self, world: World, name: str, clock: Clock, random: Random, limits: Limits
    ) -> None:
        super().__init__(world, name, clock, random)
        self.limits = limits
        self._checks = TableChecks(self.world.beliefs)
        self.start()

    def start(self) -> None:
        """Start the server, or restart it after a crash."""
        self.is_alive = True
        self.dispatcher = dispatcher = MemoryDispatcher(
            first_token(self.clock.wall_ms()), self.world.draw_table()
        )
        self.dispatcher.configure(self.limits, self.world.secrets, self.clock.now_ns())
        checks, self._checks = self._checks, TableChecks(self.world.beliefs)
        self._checks.granted = checks.granted
        self._checks.ended = set(checks.granted)
        self._checks.highest = checks.highest
        if isinstance(dispatcher.table, LockTable):
            self._watch(dispatcher.table)
        else:
            RustWatch(dispatcher, self._check)
        self.begin_turn()

    def end_turn(self, now_ns: int) -> tuple[list[Output], int | None]:
        """See `Host.end_turn`."""
        result = self.dispatcher.end_turn(now_ns)
        for event in self.dispatcher.take_events():
            self.world.count(f"event {event.name}")
        return result

    def new_end(self, stream: Stream, is_version_3: bool) -> PythonEnd:
        """See `Host.new_end`."""
        return PythonEnd(self, stream, is_version_3, self.dispatcher)

    def _watch(self, table: LockTable) -> None:
        """Wrap a lock table so that its invariants are checked after each batch of commands."""
        honest = table.apply

        def apply(now_ns: int, runs: Iterable[Run]) -> None:
            runs = list(runs)
            honest(now_ns, runs)
            self._check(table, now_ns, runs)

        table.apply = apply  # type: ignore[method-assign]

    def _check(self, table: LockTable, now_ns: int, runs: list[Run]) -> None:
        self.world.applied += sum(len(commands) for _, commands in runs)
        self._checks.after(view(table), now_ns, asked_by(runs))

    @property
    def checks(self) -> TableChecks:
        """The invariant checker for the current lock table.

        It also remembers the tokens that were granted before a restart.
        """
        return self._checks

    def crash(self) -> None:
        """Kill the process."""
        self.dies("the server crashed")
