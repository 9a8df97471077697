"""Tests that reading the log takes little more memory than its segments, as a cap requires."""

import tracemalloc
from contextlib import closing

import pytest
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.raft.messages import BATCH, Entry
from ticketing_server.storage.store import MIB, Sizes
from ticketing_server.storage.wal import read_log, segments_of

from tests.storage.stores import FIRST_SAVE, open_store, save_of


@pytest.mark.parametrize("segments", [1, 2])
def test_no_segment_is_in_memory_twice(segments, tmp_path):
    with closing(RealDirectory(tmp_path)) as directory:
        store, _, _, identity = open_store(directory, sizes=Sizes(first=MIB, largest=MIB))
        store.write([FIRST_SAVE])
        for term in range(1, 1_000):
            if len(segments_of(directory)) == segments:
                break
            # Each entry replaces the last, so the entries themselves take no room.
            store.write([save_of(Entry(2, term, BATCH, term, bytes(20_000)))])
        tracemalloc.start()
        try:
            log = read_log(directory, identity.log_id)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert len(log.segments) == segments
    assert peak < (segments + 0.5) * MIB
