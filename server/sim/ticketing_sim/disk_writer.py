"""Simulates the thread that writes to a node's store."""

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from ticketing_server.raft.messages import Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.storage.store import Store

from ticketing_sim.disk import Crashed
from ticketing_sim.schedule import MS

if TYPE_CHECKING:
    from ticketing_sim.cluster_host import ClusterHost

_WRITES_MAX = 8
_SLOW_STEP_NS = 100 * MS


class Write(NamedTuple):
    """A disk write: a batch of `Save` requests, a snapshot of the node, or a small file."""

    saves: list[Save]
    install: bytes | None = None
    snapshot: tuple[Snapshot, bytes, int] | None = None
    """A (snapshot, file contents, log index) tuple.

    Once the snapshot has been written, the log can be deleted up to that index.
    """
    write_file: Callable[[], None] | None = None


class DiskWriter:
    """Performs a host's writes in order, each after a delay. It outlives the host's processes."""

    store: Store

    def __init__(self, host: ClusterHost) -> None:
        self._host = host
        self.sync_ns = 2 * MS
        self.slow_ns = 0
        """The least time that a write takes. A change also affects the write in progress."""
        self.is_hung = False
        """Whether sync calls currently hang."""
        self._queue: list[Write] = []
        self._writing: list[Write] = []
        self._begun_ns = 0
        self._has_failed = False
        """Whether a write has failed. If so, the process exits without writing anything else."""

    def take_unsynced(self) -> list[Save]:
        """Forget the writes of the last process, and return the saves among them."""
        saves = [save for write in self._writing + self._queue for save in write.saves]
        self._queue, self._writing, self._has_failed = [], [], False
        return saves

    def put(self, write: Write) -> None:
        """Queue a write."""
        self._queue.append(write)
        self.go_on()

    def go_on(self) -> None:
        """Start the next queued writes, unless a write is already in progress."""
        host = self._host
        if self._writing or not self._queue or self.is_hung or not host.is_alive:
            return
        group = [self._queue.pop(0)]
        while self._queue and len(group) < _WRITES_MAX and group[0].saves:
            if not self._queue[0].saves or self._queue[0].install is not None:
                break
            group.append(self._queue.pop(0))
        self._writing = group
        self._begun_ns = host.schedule.now_ns
        spread = 1 + 3 * host.random.random()
        host.later(int(self.sync_ns * spread), "synced", self._finish)

    def interrupt(self) -> None:
        """Often perform a part of the write in progress, because the process is about to die."""
        host = self._host
        if self._writing and not self._has_failed and host.random.random() < 0.7:
            host.directory.crash_within(host.random.choice((2, 3, 3, 8)))
            try:
                for write in self._writing:
                    self._perform(write)
            except Crashed, OSError:
                host.world.count("crash in a disk step")

    def prepare(self) -> None:
        """If the disk was full, check whether space has been freed."""
        host = self._host
        is_due = host.is_alive and not self._writing and self.store.is_full
        if is_due and self._survives(self.store.prepare):
            host.begin_turn()
            host.tell_full()

    def _finish(self) -> None:
        """Complete the pending write by storing and syncing its data on the simulated disk."""
        host, group = self._host, self._writing
        if self.is_hung:
            host.later(self.sync_ns, "synced", self._finish)
            return
        if (left_ns := self._begun_ns + self.slow_ns - host.schedule.now_ns) > 0:
            host.later(min(left_ns, _SLOW_STEP_NS), "synced", self._finish)
            return
        whole = group[0]._replace(saves=[save for write in group for save in write.saves])
        if self._survives(lambda: self._perform(whole)):
            self._writing = []
            host.written(whole)
            self.go_on()

    def _survives(self, call: Callable[[], None]) -> bool:
        """Use the disk, and end the process if the power or the disk fails."""
        host = self._host
        try:
            call()
        except Crashed:
            host.world.count("crash in a disk step")
            host.lose_power()
        except OSError:
            host.world.count("disk error")
            self._has_failed = True
            host.crash(is_power=False)
            host.cluster.restart_later(host)
        return host.is_alive

    def _perform(self, write: Write) -> None:
        if write.snapshot is not None:
            snapshot, file, base_index = write.snapshot
            held = self.store.snapshot
            if held is None or snapshot.index >= held.index:
                self.store.put_snapshot(snapshot, file)
                self.store.drop_through(base_index)
        elif write.write_file is not None:
            write.write_file()
        else:
            with self._host.cluster.aiming_at_new_terms(self._host, write.saves):
                self.store.write(write.saves, write.install)
