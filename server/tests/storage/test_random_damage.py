"""Tests that after random corruption, a store either recovers or refuses to open."""

from collections import Counter
from random import Random

import pytest
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.wal import segments_of

from tests.storage.faulty_directory import FaultyDirectory
from tests.storage.stores import open_store
from tests.storage.workload import Workload, state_of

pytestmark = pytest.mark.usefixtures("both_stores")

MUTATIONS = 60
FLIP, RANDOM, ZEROS, CUT, LONGER, GONE = range(6)


class RecordingWorkload(Workload):
    """A workload that records every state the store has been in."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self.past_states = [self.synced]

    def _done(self) -> None:
        self.past_states += self.possible
        super()._done()


def damage(directory: FaultyDirectory, random: Random) -> int:
    """Corrupt a random file, and return a number that identifies the type of corruption."""
    name = random.choice(directory.list())
    data = bytearray(directory.read(name))
    # Most of a segment is zeros, so favour offsets that contain data.
    used = [at for at in range(0, len(data), 61) if data[at]]
    place = random.choice(used) if used and random.random() < 0.5 else 0
    place = place or random.randrange(len(data) + 1)
    kind = random.choice((FLIP, RANDOM, ZEROS, CUT, LONGER, GONE))
    if kind == FLIP and place < len(data):
        data[place] ^= 1 << random.randrange(8)
    elif kind == RANDOM:
        size = min(len(data) - place, random.choice((1, 4, 50, 512, 5000)))
        data[place : place + size] = random.randbytes(size)
    elif kind == ZEROS:
        place -= place % 512
        data[place : place + 512] = bytes(len(data[place : place + 512]))
    elif kind == CUT:
        del data[place:]
    elif kind == LONGER:
        data += random.randbytes(random.choice((1, 4096)))
    directory.unlink(name)
    if kind != GONE:
        directory.create(name, size=0)
        directory.write_at(name, offset=0, data=bytes(data))
    return kind


def check(whole: FaultyDirectory, workload: RecordingWorkload, random: Random) -> str:
    """Corrupt a copy of the directory once or twice, open it, and return the outcome."""
    directory = whole.copy()
    kinds = {damage(directory, random) for _ in range(random.choice((1, 1, 2)))}
    if "identity" not in directory.list() and not segments_of(directory):
        return "empty"
    try:
        opened = open_store(directory)
    except UnusableDirectory:
        return "refused"
    found = state_of(opened)
    assert found in workload.past_states
    assert state_of(open_store(directory)) == found
    if found == workload.synced:
        return "whole"
    # The store must report any lost data, unless the last records were overwritten with zeros.
    # Zeroed records look as if they had never been written.
    assert opened.store.notes or ZEROS in kinds
    return "short"


@pytest.mark.parametrize("seed", range(8))
def test_random_damage_is_refused_or_yields_a_state_that_was_once_stored(seed: int) -> None:
    """The store must never invent data, and must report a loss that it can see."""
    random = Random(seed)
    seen: Counter[str] = Counter()
    for actions in (1, 4, 25):
        whole = FaultyDirectory()
        workload = RecordingWorkload(random)
        store = open_store(whole).store
        for _ in range(actions):
            workload.act(store)
        seen.update(check(whole, workload, random) for _ in range(MUTATIONS // 3))
    assert min(seen["refused"], seen["whole"]) > 0
