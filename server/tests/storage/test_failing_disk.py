"""Tests how storage handles full disks and failed writes.

The tests also cover syncs that falsely report success after an earlier failure.
"""

from collections import Counter
from random import Random

import pytest
from ticketing_server.raft.messages import HardState, Snapshot
from ticketing_server.storage.store import Store, is_full

from tests.storage.faulty_directory import FaultyDirectory
from tests.storage.stores import CLUSTER, SMALL, entry_save, founded_store, open_store, save_of
from tests.storage.workload import Workload, state_of

pytestmark = pytest.mark.usefixtures("both_stores")


def run_workload(directory: FaultyDirectory, workload: Workload, actions: int) -> Store:
    store = open_store(directory).store
    for _ in range(actions):
        workload.act(store)
    return store


def test_an_io_error_at_any_step_loses_nothing_that_was_synced() -> None:
    """The state that the next start recovers must also survive a power cut.

    After a failed sync, the system may return data that never reached the disk.
    """
    seen: Counter[bool] = Counter()
    for seed in range(3):
        whole = FaultyDirectory()
        run_workload(whole, Workload(Random(seed)), actions=12)
        for step in range(1, whole.steps + 1):
            directory = FaultyDirectory()
            directory.fail_from = step
            workload = Workload(Random(seed))
            with pytest.raises(OSError, match="Input/output error"):
                run_workload(directory, workload, actions=12)
            directory.fail_from = None
            found = state_of(open_store(directory))
            assert found in workload.possible
            seen[found == workload.possible[0]] += 1
            directory.lose_power(Random(step))
            assert state_of(open_store(directory)) == found
    assert min(seen[True], seen[False]) > 10


def test_nothing_is_written_after_a_failure() -> None:
    """A later group's header would wrongly prove that the failed group had been synced."""
    directory = FaultyDirectory()
    store = run_workload(directory, Workload(Random(1)), actions=3)
    directory.fail_from = directory.steps + 1
    with pytest.raises(OSError, match="Input/output error"):
        store.write([save_of(hard_state=HardState(term=50, vote=7))])
    directory.fail_from = None
    for write in (
        lambda: store.write([save_of(hard_state=HardState(term=51, vote=7))]),
        lambda: store.put_snapshot(
            Snapshot(index=1, term=1, stamp=10, configuration=CLUSTER), b"file"
        ),
    ):
        with pytest.raises(RuntimeError, match="a write failed"):
            write()


def test_a_full_disk_is_noticed_while_half_a_segment_is_left_for_votes() -> None:
    """The node can then still vote and restart, and takes entries again once there is space."""
    directory = FaultyDirectory()
    store = founded_store(directory)
    directory.room = directory.used + 1000
    index = 1
    while not store.is_full:
        index += 1
        store.write([entry_save(index)])
    # The second half of the segment is reserved for votes.
    for term in (2, 3):
        store.write([save_of(hard_state=HardState(term, vote=8))])
    names = [name for name in directory.list() if not name.startswith("wal-")]
    assert names == ["identity"]
    opened = open_store(directory)
    opened.store.prepare()
    assert opened.store.is_full
    assert opened.restored.hard_state == HardState(term=3, vote=8)
    assert opened.restored.entries[-1].index == index
    directory.room = None
    opened.store.prepare()
    assert not opened.store.is_full
    for more in range(index + 1, index + 20):
        opened.store.write([entry_save(more)])
    assert open_store(directory).restored.entries[-1].index == index + 19


def test_the_next_segment_has_the_smallest_size_if_a_larger_one_does_not_fit() -> None:
    directory = FaultyDirectory()
    store = founded_store(directory)
    index = 1
    while "spare" not in directory.list():
        index += 1
        store.write([entry_save(index)])
    sizes = {name: directory.size(name) for name in directory.list()}
    first = min(size for name, size in sizes.items() if name.startswith("wal-"))
    directory.room = directory.used + first
    while len([name for name in directory.list() if name.startswith("wal-")]) < 3:
        index += 1
        store.write([entry_save(index)])
    assert not store.is_full
    assert directory.size(max(name for name in directory.list() if "wal-" in name)) == first
    assert open_store(directory).restored.entries[-1].index == index


def test_a_write_that_finds_no_space_fails_and_keeps_all_earlier_entries() -> None:
    directory = FaultyDirectory()
    store = founded_store(directory)
    directory.room = directory.used
    written = [1]

    def fill() -> None:
        for index in range(2, 100):
            store.write([entry_save(index)])
            written.append(index)

    with pytest.raises(OSError, match="No space left") as failure:
        fill()
    assert is_full(failure.value)
    directory.room = None
    restored = open_store(directory).restored
    assert [stored.index for stored in restored.entries] == written


def test_a_snapshot_that_does_not_fit_leaves_no_partial_file() -> None:
    """That file would use up the space that the log needs."""
    directory = FaultyDirectory()
    store = run_workload(directory, Workload(Random(1)), actions=1)
    names = directory.list()
    directory.room = directory.used + 100
    with pytest.raises(OSError, match="No space left"):
        store.put_snapshot(Snapshot(index=1, term=1, stamp=5, configuration=CLUSTER), bytes(101))
    assert directory.list() == names
    store.put_snapshot(Snapshot(index=1, term=1, stamp=5, configuration=CLUSTER), bytes(99))


def test_a_save_larger_than_the_largest_segment_is_stored_whole() -> None:
    """A group can't span segments, so the store must create one that is large enough."""
    directory = FaultyDirectory()
    store = founded_store(directory)
    for index in range(2, 12):
        store.write([entry_save(index, size=SMALL.largest * (index % 3))])
    entries = open_store(directory).restored.entries
    assert [len(stored.payload) // SMALL.largest for stored in entries[1:]] == [
        index % 3 for index in range(2, 12)
    ]
