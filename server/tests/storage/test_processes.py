"""Tests the store with real processes.

The tests kill a writer, start a second writer on the same directory, and read the log while it is
being written.
"""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.identity import read_identity
from ticketing_server.storage.store import Store
from ticketing_server.storage.wal import read_log

from tests.storage import killed_writer
from tests.storage.stores import SMALL, entropy

SERVER = Path(__file__).parents[2]
ROUNDS = 20


@contextmanager
def writing(path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Start a writer process and wait for its first sync. Kill it when the block ends."""
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.storage.killed_writer", path],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=SERVER,
    )
    assert process.stdout is not None
    try:
        first = process.stdout.readline()
        assert first, process.stderr and process.stderr.read().decode()
        yield process
    finally:
        process.kill()
        process.communicate()


def killed_after(path: Path, delay_s: float) -> int:
    """Kill a writer, and return the last index that it reported as synced."""
    with writing(path) as process:
        time.sleep(delay_s)
        process.kill()
        output, _ = process.communicate(timeout=WAIT_S)
    # The process may have been killed halfway through printing a number.
    whole = output.rpartition(b"\n")[0].split()
    return int(whole[-1]) if whole else 0


@pytest.mark.slow
def test_killed_writer_loses_nothing_that_it_said_was_synced(tmp_path: Path) -> None:
    """A node acknowledges entries on that report, so they must survive SIGKILL at any moment."""
    random = Random(1)
    before = 0
    for _ in range(ROUNDS):
        synced = killed_after(tmp_path, random.uniform(0.01, 0.15))
        directory = RealDirectory(tmp_path)
        restored, file = Store.open(directory, entropy(), SMALL)[1:3]
        directory.close()
        last = killed_writer.last_index(restored)
        assert last >= max(synced, before + 1)
        assert restored.hard_state == killed_writer.hard_state(last)
        base = 0
        if restored.snapshot is not None:
            base = restored.snapshot.index
            assert (restored.snapshot, file) == killed_writer.snapshot(base)
        assert restored.entries == tuple(map(killed_writer.entry, range(base + 1, last + 1)))
        before = last
    assert before > 200


def test_second_process_is_refused_and_harms_nothing(tmp_path: Path) -> None:
    """Two writers would overwrite each other's groups, and vote under one node id."""
    with writing(tmp_path) as process:
        with pytest.raises(UnusableDirectory) as refused:
            RealDirectory(tmp_path)
        assert str(refused.value) == (
            f"data directory {tmp_path} is in use by another process. Stop that process first; a "
            "server with another --data-dir would not know its tickets"
        )
        assert process.poll() is None


def test_log_is_read_beside_a_writer(tmp_path: Path) -> None:
    """A concurrent reader sees all log entries that were synced before its read began.

    A read can fail if the writer deletes a log file at the same time. The test ignores these
    failures.
    """
    with writing(tmp_path) as process:
        assert process.stdout is not None
        directory = RealDirectory(tmp_path, is_reader=True)
        identity = read_identity(directory)
        assert identity is not None
        reached = 0
        for _ in range(20):
            synced = int(process.stdout.readline())
            try:
                replay = read_log(directory, identity.log_id, is_live=True).replay
            except FileNotFoundError:
                continue
            base = replay.mark.snapshot.index if replay.mark else 0
            entries = [stored for stored in replay.entries if stored.index > base]
            assert entries[-1].index >= synced
            assert entries == [
                killed_writer.entry(index) for index in range(base + 1, entries[-1].index + 1)
            ]
            reached += 1
        directory.close()
    assert reached > 5
