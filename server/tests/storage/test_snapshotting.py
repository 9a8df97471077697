"""Tests the snapshot helper process, and other reads, while the store is open and in use."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from ticketing_conformance.polling import WAIT_S, eventually_async
from ticketing_server.cluster import entries as payloads
from ticketing_server.cluster import snapshot_file
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.driver.disk.snapshotting import SnapshotFailed, make_from, make_snapshot
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import BATCH, NOOP, Entry, HardState, Snapshot
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.records import SECTOR
from ticketing_server.storage.store import Sizes, Store
from ticketing_server.storage.wal import read_log, segment_name, segments_of
from ticketing_server.table import batches
from ticketing_server.table.link import TableLink

from tests.storage.stores import (
    CLUSTER,
    FIRST_SAVE,
    FOUNDING,
    SMALL,
    entropy,
    entry_save,
    group_headers,
    log_up_to,
    open_store,
    save_of,
)

ENTRIES = (
    FOUNDING,
    Entry(
        index=2,
        term=1,
        kind=NOOP,
        stamp=20,
        payload=payloads.encode_noop(Limits(), failover_grace_ms=5000, token_floor=1 << 60),
    ),
    *(
        Entry(
            index,
            term=1,
            kind=BATCH,
            stamp=index * 10,
            payload=batches.encode([batches.connect(TableLink(term=1, number=index, client=b""))]),
        )
        for index in range(3, 40)
    ),
)


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[RealDirectory]:
    directory = RealDirectory(tmp_path)
    yield directory
    directory.close()


@pytest.fixture
def store(directory: RealDirectory) -> Store:
    store = Store.open(directory, entropy(), SMALL).store
    store.write([save_of(*ENTRIES[:30], hard_state=HardState(term=1, vote=7))])
    return store


def test_snapshot_is_made_beside_an_open_store(tmp_path: Path, store: Store) -> None:
    """The helper process gets the same bytes from the files as from a replay of all entries."""
    file, checksum = asyncio.run(make_snapshot(tmp_path, index=20))
    assert (file, checksum) == snapshot_file.make(None, ENTRIES, 20)
    meta, _ = snapshot_file.decode(file)
    assert meta.index == 20
    assert meta.configuration == CLUSTER
    store.put_snapshot(meta, file)
    store.drop_through(20)
    store.write([save_of(*ENTRIES[30:])])
    assert asyncio.run(make_snapshot(tmp_path, index=39)) == snapshot_file.make(None, ENTRIES, 39)


def test_a_snapshot_fails_if_the_log_lacks_its_last_entry(tmp_path: Path, store: Store) -> None:
    """Otherwise, the snapshot would claim to cover an entry that it hasn't applied."""
    with pytest.raises(
        SnapshotFailed, match="the log reaches entry 30, but the snapshot needs entry 31"
    ):
        asyncio.run(make_snapshot(tmp_path, index=31))


def test_a_snapshot_of_a_missing_or_empty_directory_fails(tmp_path: Path) -> None:
    with pytest.raises(SnapshotFailed, match="can't be used: No such file or directory"):
        asyncio.run(make_snapshot(tmp_path / "none", index=31))
    (tmp_path / "empty").mkdir()
    with pytest.raises(SnapshotFailed, match="empty is not a data directory"):
        asyncio.run(make_snapshot(tmp_path / "empty", index=31))


def test_a_reader_takes_no_lock_and_creates_no_file(
    tmp_path: Path, directory: RealDirectory, store: Store
) -> None:
    """A helper process that outlives its server must not keep the next server from starting."""
    reader = RealDirectory(tmp_path, is_reader=True)
    names = reader.list()
    assert make_from(reader, index=30) == snapshot_file.make(None, ENTRIES, 30)
    assert reader.list() == names
    directory.close()
    RealDirectory(tmp_path).close()
    reader.close()


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[tuple[subprocess.Popen[bytes], Any]]:
    """Record every subprocess that is started, together with its environment."""
    found = []
    create = subprocess.Popen

    def recorded(*arguments: Any, **options: Any) -> subprocess.Popen[bytes]:
        found.append((create(*arguments, **options), options["env"]))
        return found[-1][0]

    monkeypatch.setattr(subprocess, "Popen", recorded)
    return found


def test_cancelling_a_snapshot_ends_the_helper_process(
    tmp_path: Path, store: Store, started: list[Any]
) -> None:
    async def cancel() -> None:
        making = asyncio.create_task(make_snapshot(tmp_path, index=20))
        await eventually_async(lambda: started, lambda: making)
        making.cancel()
        with pytest.raises(asyncio.CancelledError):
            await making

    asyncio.run(asyncio.wait_for(cancel(), 2 * WAIT_S))
    ((child, _),) = started
    assert child.returncode is not None
    with pytest.raises(ProcessLookupError):
        os.kill(child.pid, 0)


def test_the_helper_process_does_not_inherit_the_servers_secrets(
    tmp_path: Path, store: Store, started: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TICKETING_CLUSTER_SECRET", "not for others")
    asyncio.run(make_snapshot(tmp_path, index=20))
    ((_, given),) = started
    assert "PATH" in given
    assert not [name for name in given if name.startswith("TICKETING_")]


def test_the_server_is_not_forked(tmp_path: Path, store: Store) -> None:
    """A fork would stall a large server while the kernel copies its page tables."""
    uvloop = pytest.importorskip("uvloop", reason="only uvloop forks to start a subprocess")
    forks: list[None] = []
    os.register_at_fork(before=lambda: forks.append(None))
    uvloop.run(make_snapshot(tmp_path, index=20))
    assert not forks


def test_a_reader_beside_a_writer_takes_a_bad_group_for_the_end_of_the_log() -> None:
    """A read isn't atomic, so it may see half of one group and all of the next."""
    directory = log_up_to(3)
    *_, of_entry_2, _ = group_headers(directory, segment=1)
    directory.flip(segment_name(1), of_entry_2.end - 1, bit=0)
    replay = read_log(directory, of_entry_2.log_id, is_live=True).replay
    assert replay.entries == [FOUNDING]
    with pytest.raises(UnusableDirectory, match="a record has changed"):
        read_log(directory, of_entry_2.log_id)


def test_a_reader_that_missed_a_new_segments_first_write_keeps_the_earlier_segment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(RealDirectory(tmp_path / "data")) as directory:
        store, _, _, identity = open_store(directory, sizes=Sizes(8 * SECTOR, 8 * SECTOR))
        store.write([FIRST_SAVE])
        for index in range(2, 11):
            store.write([entry_save(index, size=9)])
        assert segments_of(directory) == [1, 2]
        read, name = directory.read, segment_name(2)
        stale = {name: bytes(SECTOR) + read(name)[SECTOR:]}
        monkeypatch.setattr(directory, "read", lambda it: stale.pop(it, None) or read(it))
        replay = read_log(directory, identity.log_id, is_live=True).replay
    assert not stale
    assert replay.highest_index.get(1, 0) > 1


def test_a_snapshot_that_is_replaced_during_a_read_is_not_reported_as_lost(
    store: Store, directory: RealDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The writer's thread may delete the old file at any time, which is no sign of a bad disk."""
    store.put_snapshot(Snapshot(index=10, term=1, stamp=100, configuration=CLUSTER), b"old")
    read = directory.read

    def replace_and_read(name: str) -> bytes:
        store.put_snapshot(Snapshot(index=20, term=1, stamp=200, configuration=CLUSTER), b"new")
        return read(name)

    monkeypatch.setattr(directory, "read", replace_and_read)
    assert store.read_snapshot(10) is None
    assert store.snapshot.index == 20
