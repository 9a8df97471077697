"""Tests the writer thread: batching, ordering and notifications to the event loop."""

import errno
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from queue import SimpleQueue

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.driver.disk import real_directory
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.driver.disk.writer import Events, Writer
from ticketing_server.raft.messages import BATCH, Entry, HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.storage.store import Store

from tests.storage.faulty_directory import FaultyDirectory
from tests.storage.stores import CLUSTER, FIRST_SAVE, open_store, save_of


class SlowDirectory(FaultyDirectory):
    """A directory whose log syncs block until the test releases them."""

    def __init__(self) -> None:
        super().__init__()
        self.gate = threading.Event()
        self.gate.set()
        self.waiting = threading.Event()

    def sync(self, name: str) -> None:
        if name.startswith("wal-"):
            self.waiting.set()
            assert self.gate.wait(WAIT_S)
        super().sync(name)


class Loop:
    """A stand-in for the event loop that collects the writer's notifications."""

    def __init__(self) -> None:
        self.reports: SimpleQueue[tuple[str, object]] = SimpleQueue()

    def call_soon(self, event: Callable[..., None], *arguments: object) -> None:
        event(*arguments)

    def events(self) -> Events:
        return Events(
            self.call_soon,
            lambda number, seconds: self.reports.put(("synced", number)),
            lambda is_full: self.reports.put(("full", is_full)),
            lambda error: self.reports.put(("failed", error)),
        )

    def next(self) -> tuple[str, object]:
        return self.reports.get(timeout=WAIT_S)


def entry(index: int, size: int = 100) -> Entry:
    return Entry(index, term=1, kind=BATCH, stamp=index * 10, payload=bytes(size))


def save(number: int, size: int = 100) -> Save:
    """Return a `Save` that contains the log entry with index `number`."""
    if number == 1:
        return FIRST_SAVE
    return save_of(entry(number, size), number=number)


@contextmanager
def writing(directory: FaultyDirectory) -> Iterator[tuple[Loop, Writer, Store]]:
    loop = Loop()
    store = open_store(directory).store
    writer = Writer(store, loop.events())
    try:
        yield loop, writer, store
    finally:
        writer.close()


def test_saves_that_queue_during_a_sync_share_the_next_sync() -> None:
    """With a sync for each save, the disk's latency would limit the throughput."""
    directory = SlowDirectory()
    with writing(directory) as (loop, writer, _store):
        directory.gate.clear()
        directory.waiting.clear()
        writer.save(save(1))
        assert directory.waiting.wait(WAIT_S)
        for number in range(2, 40):
            writer.save(save(number))
        directory.gate.set()
        assert [loop.next(), loop.next()] == [("synced", 1), ("synced", 39)]
    assert open_store(directory).restored.entries[-1].index == 39


def test_batching_keeps_the_order_and_starts_a_group_at_an_installed_snapshot() -> None:
    """A reported number stands for all earlier saves, so no job may overtake another."""
    directory = SlowDirectory()
    snapshot = Snapshot(index=50, term=2, stamp=500, configuration=CLUSTER)
    with writing(directory) as (loop, writer, store):
        directory.gate.clear()
        directory.waiting.clear()
        writer.save(save(1))
        assert directory.waiting.wait(WAIT_S)
        writer.save(save(2))
        writer.save(save_of(hard_state=HardState(term=2), snapshot=snapshot, number=3), b"file")
        writer.save(save_in_term_2(number=4, index=51))
        writer.note_cluster(
            b"m" * 16, lambda: loop.reports.put(("noted", store.identity.cluster_id))
        )
        writer.save(save_in_term_2(number=5, index=52))
        directory.gate.set()
        reports = [loop.next() for _ in range(5)]
    assert reports == [
        ("synced", 1),
        ("synced", 2),
        ("synced", 4),
        ("noted", b"m" * 16),
        ("synced", 5),
    ]
    opened = open_store(directory)
    assert opened.restored.snapshot == snapshot
    assert [stored.index for stored in opened.restored.entries] == [51, 52]
    assert opened.snapshot_file == b"file"


def save_in_term_2(number: int, index: int) -> Save:
    return save_of(Entry(index, term=2, kind=BATCH, stamp=index * 10, payload=b""), number=number)


def test_storing_a_snapshot_deletes_the_segments_that_it_covers() -> None:
    directory = FaultyDirectory()
    with writing(directory) as (loop, writer, store):
        for number in range(1, 61):
            writer.save(save(number, size=3000))
        while loop.next() != ("synced", 60):
            pass
        snapshot = Snapshot(index=55, term=1, stamp=550, configuration=CLUSTER)
        before = store.wal_bytes
        writer.put_snapshot(
            snapshot,
            b"file",
            drop_through=50,
            done=lambda error: loop.reports.put(("kept", not error)),
        )
        assert loop.next() == ("kept", True)
        assert store.read_snapshot(55) == b"file"
        assert store.wal_bytes < before
    assert open_store(directory).restored.snapshot == snapshot


def test_closing_waits_for_a_snapshot_that_is_being_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Closing waits for a snapshot write that is in progress.

    Otherwise, the remaining chunks could be written to another file that reuses the descriptor.
    """
    monkeypatch.setattr(real_directory, "_PIECE", 100)
    begun, goes_on = threading.Event(), threading.Event()
    sync = os.fdatasync

    def slow(fd: int) -> None:
        if threading.current_thread().name == "snapshot":
            begun.set()
            assert goes_on.wait(WAIT_S)
        sync(fd)

    monkeypatch.setattr(os, "fdatasync", slow)
    loop = Loop()
    directory = RealDirectory(tmp_path / "data")
    writer = Writer(open_store(directory).store, loop.events())
    writer.save(save(1))
    assert loop.next() == ("synced", 1)
    snapshot = Snapshot(index=1, term=1, stamp=10, configuration=CLUSTER)
    writer.put_snapshot(snapshot, b"s" * 1_000, drop_through=0)
    assert begun.wait(WAIT_S)

    def close() -> None:
        writer.close()
        directory.close()

    closing = threading.Thread(target=close)
    closing.start()
    closing.join(0.2)
    with ExitStack() as stack:
        others = [tmp_path / str(number) for number in range(20)]
        for other in others:
            stack.enter_context(other.open("wb"))
        goes_on.set()
        closing.join(WAIT_S)
    assert not any(other.read_bytes() for other in others)
    again = RealDirectory(tmp_path / "data")
    opened = open_store(again)
    again.close()
    assert (opened.restored.snapshot, opened.snapshot_file) == (snapshot, b"s" * 1_000)


def test_a_failed_write_is_reported_once_and_nothing_is_written_after_it() -> None:
    """A later sync would make the node acknowledge the failed save too."""
    directory = FaultyDirectory()
    with writing(directory) as (loop, writer, _store):
        writer.save(save(1))
        assert loop.next() == ("synced", 1)
        directory.fail_from = directory.steps + 1
        writer.save(save(2))
        kind, error = loop.next()
        assert kind == "failed"
        assert isinstance(error, OSError)
        assert error.errno == errno.EIO
        directory.fail_from = None
        writer.save(save(3))
    assert loop.reports.empty()
    entries = open_store(directory).restored.entries
    assert [stored.index for stored in entries] == [1, 2]


def test_an_io_error_while_storing_a_snapshot_is_reported_as_fatal() -> None:
    directory = FaultyDirectory()
    with writing(directory) as (loop, writer, _store):
        writer.save(save(1))
        assert loop.next() == ("synced", 1)
        directory.fail_from = directory.steps + 1
        writer.put_snapshot(
            Snapshot(index=1, term=1, stamp=10, configuration=CLUSTER), b"file", drop_through=0
        )
        assert loop.next()[0] == "failed"


def test_a_snapshot_that_does_not_fit_is_abandoned_and_the_log_continues() -> None:
    """The log still has all entries, so the node has no reason to stop."""
    directory = FaultyDirectory()
    with writing(directory) as (loop, writer, store):
        writer.save(save(1))
        assert loop.next() == ("synced", 1)
        directory.room = directory.used + 1000
        snapshot = Snapshot(index=1, term=1, stamp=10, configuration=CLUSTER)
        writer.put_snapshot(
            snapshot,
            bytes(2000),
            drop_through=0,
            done=lambda error: loop.reports.put(("kept", not error)),
        )
        assert loop.next() == ("kept", False)
        assert store.snapshot is None
        assert not [name for name in directory.list() if name.startswith("snapshot")]
        writer.save(save(2))
        assert loop.next() == ("synced", 2)


def test_the_writer_reports_a_full_disk_and_notices_when_space_returns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A node with a full disk takes no entries, so the writer must retry without a new save."""
    monkeypatch.setattr("ticketing_server.driver.disk.writer.RETRY_FULL_S", 0.01)
    directory = FaultyDirectory()
    with writing(directory) as (loop, writer, _store):
        writer.save(save(1))
        assert loop.next() == ("synced", 1)
        directory.room = directory.used + 1000
        writer.save(save(2, size=15000))
        assert sorted([loop.next(), loop.next()]) == [("full", True), ("synced", 2)]
        directory.room = None
        assert loop.next() == ("full", False)
