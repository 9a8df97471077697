"""Runs the Python node on a simulated host."""

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from ticketing_server.cluster.effects import Interpreter
from ticketing_server.cluster.founding import paused_after_cut
from ticketing_server.cluster.node import ClusterNode
from ticketing_server.cluster.successor import stored_succession
from ticketing_server.cluster.values import NodeSettings
from ticketing_server.dispatcher.interface import Output
from ticketing_server.driver.disk.snapshotting import make_from
from ticketing_server.protocol.auth import NamedSecret
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import Entry, Snapshot
from ticketing_server.storage.replaced import write_replaced
from ticketing_server.storage.stop_files import refuse_if_stopped, write_stop_file
from ticketing_server.storage.store import Opened, Store

from ticketing_sim.host import PythonEnd
from ticketing_sim.program import TIMING, WINDOWS, Program
from ticketing_sim.streams import Stream

if TYPE_CHECKING:
    from ticketing_sim.cluster_host import ClusterHost


class PythonNode(ClusterNode):
    """Implements `node_view.Node`, which describes the methods."""

    def __init__(self, host: ClusterHost, settings: NodeSettings, opened: Opened) -> None:
        super().__init__(
            settings._replace(succession=stored_succession(opened)),
            opened.restored,
            opened.snapshot_file,
            host.entropy(),
            host.clock.wall_ms,
            host.clock.now_ns(),
            TIMING,
            WINDOWS,
            host.policy,
            table_type=host.world.draw_table(),
        )
        self._host = host
        self._interpreter = Interpreter(host)

    @property
    def table_version(self) -> int:
        return self.table.version

    @property
    def is_ready(self) -> bool:
        return not self.readiness.why_not()

    @property
    def reads_clients(self) -> bool:
        return self.serving.reads_clients

    @property
    def compared(self) -> tuple[int, int]:
        return self.comparisons.same.total(), self.comparisons.different.total()

    def applied_after(self, index: int) -> Sequence[Entry]:
        log = self.raft.log
        return log.slice(max(index, log.base_index) + 1, self.replica.index)

    def run_turn(self, now_ns: int, check: Callable[[], None]) -> tuple[list[Output], int | None]:
        self._interpreter.carry_out(self.end_turn(now_ns))
        outputs, wake_ns, effects = self.apply(now_ns)
        check()
        self._interpreter.carry_out(effects)
        return outputs, wake_ns

    def send_synced(self, number: int) -> None:
        self._interpreter.synced(number)

    def rebuild_snapshot(self, index: int) -> tuple[bytes, bytes]:
        return make_from(self._host.directory, index)

    def snapshot_stored(self, snapshot: Snapshot, now_ns: int) -> None:
        self._interpreter.snapshot_written(self, snapshot, True, now_ns)

    def snapshot_not_stored(self, snapshot: Snapshot, now_ns: int) -> None:
        self._interpreter.snapshot_written(self, snapshot, False, now_ns)

    def file_of(self, snapshot: Snapshot) -> bytes | None:
        return self._interpreter.file_of(snapshot)

    def new_end(self, stream: Stream, is_version_3: bool) -> PythonEnd:
        return PythonEnd(self._host, stream, is_version_3, self.serving)

    def take_counts(self) -> Iterable[str]:
        return [f"event {event.name}" for event in self.serving.take_events()]

    def configure(self, limits: Limits, secrets: Sequence[NamedSecret], now_ns: int) -> None:
        self.serving.configure(limits, secrets, now_ns)

    def drain(self, now_ns: int) -> None:
        self.serving.drain(now_ns)

    def force_release(self, key: bytes, token: int) -> bool:
        return self.serving.force_release(key, token)


PYTHON = Program(
    refuse_if_stopped, Store.open, paused_after_cut, write_replaced, write_stop_file, PythonNode
)
