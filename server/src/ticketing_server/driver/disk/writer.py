"""Writes to the log on a separate thread, using group commit.

Entries that arrive during a sync are written together in the next group.
"""

import errno
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from threading import Lock, Thread
from typing import NamedTuple

from ticketing_server.driver.descriptors import is_out_of_descriptors
from ticketing_server.driver.threads import try_start
from ticketing_server.raft.messages import Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.succession import Succession
from ticketing_server.storage.records import Mark
from ticketing_server.storage.replaced import write_replaced
from ticketing_server.storage.stop_files import write_stop_file
from ticketing_server.storage.store import MIB, Store, is_full

GROUP_BYTES = 4 * MIB
"""The approximate maximum size of a group commit. A single `Save` may exceed it."""
RETRY_FULL_S = 1.0
"""How often an idle writer checks that its log exists, and that a full disk has space again."""


class Events(NamedTuple):
    """The writer's callbacks, which run on the event loop thread via `call_soon`."""

    call_soon: Callable[..., object]
    """Usually `loop.call_soon_threadsafe`."""
    synced: Callable[[int, float], None]
    """Called after each disk sync.

    The first argument is the sequence number of the last `Save` that is on disk. The second is how
    long the write took, in seconds.
    """
    full: Callable[[bool], None]
    """Called with True when the log can't grow (see `Writer.shortage`), then with False."""
    failed: Callable[[Exception], None]
    """Called when a write fails. The writer then stops, and the process must exit."""


class LogGone(Exception):
    """Passed to `Events.failed` if the log was deleted or moved. Nothing more is written."""


class _Write(NamedTuple):
    save: Save
    install: bytes | None


class _Call(NamedTuple):
    task: Callable[[], None]
    done: Callable[[], None] | None


type _Job = _Write | _Call | None


class Writer:
    """Writes queued `Save` objects to a store in order, on a separate thread.

    While the writer is running, other code may use only the store's `read_snapshot` and
    `wal_bytes`.
    """

    def __init__(
        self,
        store: Store,
        events: Events,
        is_gone: Callable[[], bool] = lambda: False,
        free_bytes: Callable[[int], int] = lambda _: sys.maxsize,
    ) -> None:
        """Start the thread. It calls `is_gone` before each write, and now and then if idle.

        `free_bytes` is `RealDirectory.free_bytes`.
        """
        self._free_bytes = free_bytes
        self._is_gone = is_gone
        self._store = store
        self._events = events
        self._jobs: SimpleQueue[_Job] = SimpleQueue()
        self.shortage: OSError | None = None
        """Why the log can't grow, as last reported to `Events.full`."""
        self._unwritten: Succession | None = None
        self._staging = Lock()
        """A lock that prevents two snapshots from being written at the same time.

        It is needed because snapshots with the same log index have the same file name.
        """
        self._other_threads: list[Thread] = []
        """Other threads that write to the directory. Protected by `_other_threads_lock`."""
        self._other_threads_lock = Lock()
        store.in_background = self._in_background
        store.wait_to_retry = self._wait_to_retry
        self._thread = Thread(target=self._run, name="wal", daemon=True)
        self._thread.start()

    def save(self, save: Save, install: bytes | None = None) -> None:
        """Queue `save` for writing. If it includes a snapshot, `install` is the snapshot file."""
        self._jobs.put(_Write(save, install))

    def put_snapshot(
        self,
        snapshot: Snapshot,
        file: bytes,
        drop_through: int,
        done: Callable[[OSError | None], None] | None = None,
    ) -> None:
        """Store a locally created snapshot, and delete the log entries it supersedes.

        The file is written on another thread, so it doesn't block log writes. Only entries up to
        `drop_through` are deleted. `done` is called with None once the snapshot is stored. If the
        disk is full or no file can be opened, `done` is called with the error, and no entries are
        deleted.
        """

        def stage() -> None:
            try:
                self._check_log()
                self._check_space(len(file))
                with self._staging:
                    mark = self._store.stage_snapshot(snapshot, file)
            except Exception as error:
                if not (isinstance(error, OSError) and _is_temporary(error)):
                    # After a failure, the node takes all unsynced saves as lost. Only the writer's
                    # thread knows that none of them is being written.
                    self._jobs.put(_Call(partial(_raise, error), None))
                elif done is not None:
                    self._call_back(done, error)
                return
            on_stored = None if done is None else partial(done, None)
            self._jobs.put(_Call(lambda: self._mark(mark, drop_through), on_stored))

        if self._start("snapshot", stage) is None:
            self._jobs.put(_Call(stage, None))

    def note_cluster(self, cluster_id: bytes, done: Callable[[], None] | None = None) -> None:
        """Store the id of a cluster that this node has contacted. `done` is called when the id is
        on disk."""
        self._jobs.put(_Call(lambda: self._store.note_cluster(cluster_id), done))

    def note_succession(self, succession: Succession) -> None:
        """Store the clusters that this one has replaced; on a full disk, with the next snapshot."""

        def write() -> None:
            self._unwritten = succession
            try:
                self._write_succession()
            except OSError as error:
                if not _is_temporary(error):
                    raise

        self._jobs.put(_Call(write, None))

    def write_stop_file(self, name: str) -> None:
        """Mark the directory, so that the node can't start again."""
        write = partial(write_stop_file, self._store.directory, name)
        self._jobs.put(_Call(partial(self._store.with_retries, write), None))

    def close(self) -> None:
        """Finish all queued writes, and stop all threads.

        Call this before closing the directory, or a thread could write to a file descriptor that
        has been reused for another file.
        """
        for thread in self._other_threads:
            # Wait for any snapshot write in progress, so that the log record that commits the
            # snapshot is also written.
            thread.join()
        self._jobs.put(None)
        self._thread.join()
        for thread in self._other_threads:
            thread.join()

    def _start(self, name: str, task: Callable[[], None]) -> Thread | None:
        """Run a function on a new thread, if the system allows one. `close` waits for it."""
        with self._other_threads_lock:
            if (thread := try_start(name, task)) is not None:
                running = [other for other in self._other_threads if other.is_alive()]
                self._other_threads = [*running, thread]
        return thread

    # On the writer's thread

    def _run(self) -> None:
        try:
            self._store.prepare()
            job = self._next()
            while job is not None:
                if isinstance(job, _Write):
                    job = self._write(job)
                else:
                    job.task()
                    if job.done is not None:
                        self._call_back(job.done)
                    job = self._next()
        except Exception as error:
            self._fail(error)

    def _check_log(self) -> None:
        if self._is_gone():
            raise LogGone

    def _check_space(self, size: int) -> None:
        """Refuse a snapshot that can't fit, so that its retries don't keep the disk busy."""
        if self._free_bytes(size) < size:
            raise OSError(errno.ENOSPC, "No space left on device")

    def _fail(self, error: Exception) -> None:
        # While a directory is being deleted, any of its files may be the first to go missing.
        is_gone = isinstance(error, FileNotFoundError) or self._is_gone()
        self._call_back(self._events.failed, LogGone() if is_gone else error)

    def _next(self) -> _Job:
        """Wait for the next job, polling for free space while the disk is full."""
        while True:
            self._report_full(self._store.shortage)
            try:
                return self._jobs.get(timeout=RETRY_FULL_S)
            except Empty:
                self._check_log()
                if self._store.is_full:
                    self._store.prepare()

    def _write(self, first: _Write) -> _Job:
        """Write all queued `Save` objects in one group commit, and return the next job."""
        saves = [first.save]
        size = _size(first.save)
        while size < GROUP_BYTES and not self._jobs.empty():
            after = self._jobs.get()
            if not isinstance(after, _Write) or after.install is not None:
                break
            saves.append(after.save)
            size += _size(after.save)
        else:
            after = _IDLE
        begun = time.perf_counter()
        self._check_log()
        if first.install is None:
            self._store.write(saves, None)
        else:
            self._store.with_retries(partial(self._check_space, len(first.install)))
            with self._staging:
                self._store.write(saves, first.install)
        self._call_back(self._events.synced, saves[-1].number, time.perf_counter() - begun)
        return after

    def _write_succession(self) -> None:
        if self._unwritten is not None:
            write_replaced(self._store.directory, self._unwritten)
            self._unwritten = None

    def _mark(self, mark: Mark, drop_through: int) -> None:
        self._store.with_retries(self._write_succession)
        self._store.mark_snapshot(mark)
        self._store.drop_through(drop_through)

    def _report_full(self, shortage: OSError | None) -> None:
        if (shortage is None) != (self.shortage is None):
            self.shortage = shortage
            self._call_back(self._events.full, shortage is not None)

    def _wait_to_retry(self, error: OSError) -> bool:
        """See `Store.wait_to_retry`."""
        if not _is_temporary(error):
            return False
        self._report_full(error)
        time.sleep(RETRY_FULL_S)
        self._check_log()
        return True

    def _in_background(self, task: Callable[[], None]) -> Callable[[], None]:
        """Create a log segment on another thread, so that zero-filling doesn't block writes."""

        def run() -> None:
            task()
            # Wake up the writer, so that it checks whether there was enough disk space for the new
            # segment.
            self._jobs.put(_IDLE)

        if (thread := self._start("segment", run)) is not None:
            return thread.join
        run()
        return _nothing

    def _call_back(self, event: Callable[..., None], *arguments: object) -> None:
        # `call_soon` fails if the event loop is closed, in which case the callback is no longer
        # needed.
        with suppress(RuntimeError):
            self._events.call_soon(event, *arguments)


def _is_temporary(error: OSError) -> bool:
    return is_full(error) or is_out_of_descriptors(error)


def _raise(error: Exception) -> None:
    raise error


def _nothing() -> None:
    """Do nothing."""


_IDLE = _Call(_nothing, None)


def _size(save: Save) -> int:
    return sum([entry.size for entry in save.entries])
