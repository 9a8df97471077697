"""Generates random store workloads, and tracks the possible on-disk states."""

from random import Random
from typing import NamedTuple

from ticketing_server.raft.messages import BATCH, Entry, HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.state import Restored
from ticketing_server.storage.store import Opened, Store

from tests.storage.stores import CLUSTER, FOUNDING


class StoredState(NamedTuple):
    """The state that a store recovers when it is opened."""

    restored: Restored = Restored()
    file: bytes | None = None

    def step(self, part: HardState | Entry | tuple[Snapshot, bytes, bool]) -> StoredState:
        """Return the state after applying one more record."""
        hard, snapshot, entries = self.restored
        if isinstance(part, HardState):
            return StoredState(Restored(part, snapshot, entries), self.file)
        base = 0 if snapshot is None else snapshot.index
        if isinstance(part, Entry):
            kept = entries[: part.index - base - 1]
            return StoredState(Restored(hard, snapshot, (*kept, part)), self.file)
        new, file, installs = part
        kept = () if installs else entries[new.index - base :]
        return StoredState(Restored(hard, new, kept), file)


class Workload:
    """Drives a store with random operations of the kind that Raft would issue."""

    def __init__(self, random: Random, state: StoredState = StoredState()) -> None:  # noqa: B008
        """Start from the state left by the previous run."""
        self.random = random
        self.synced = state
        """The state that has been synced."""
        self.possible: list[StoredState] = [state]
        """The states that could be recovered if power were lost now."""
        self._number = 0

    def act(self, store: Store) -> None:
        """Perform a random operation on the store.

        Before it starts, record every state that the store could be left in if it crashed partway
        through.
        """
        choice = self.random.random()
        if not self._last_index and self.synced.restored.snapshot is None:
            self._save(store, [self._founding()])
        elif choice < 0.06:
            self._install(store)
        elif choice < 0.16 and self.synced.restored.entries:
            self._snapshot(store)
        elif choice < 0.2:
            store.note_cluster(CLUSTER.cluster_id)
        else:
            self._save(store, self._saves())

    @property
    def _last_index(self) -> int:
        _, snapshot, entries = self.synced.restored
        return entries[-1].index if entries else 0 if snapshot is None else snapshot.index

    def _founding(self) -> Save:
        return self._numbered(HardState(term=1, vote=7), (FOUNDING,))

    def _numbered(
        self, hard: HardState | None, entries: tuple[Entry, ...], snapshot: Snapshot | None = None
    ) -> Save:
        self._number += 1
        return Save(self._number, hard, snapshot, entries)

    def _saves(self) -> list[Save]:
        """Generate a random batch of writes: term changes, votes and new or replaced entries."""
        state = self.synced
        saves = []
        for _ in range(self.random.choice((1, 1, 1, 2, 3))):
            hard, snapshot, entries = state.restored
            base = 0 if snapshot is None else snapshot.index
            last = entries[-1].index if entries else base
            new: HardState | None = None
            if self.random.random() < 0.3:
                new = HardState(hard.term + 1, self.random.choice((None, 7, 8, 9)))
            term = (new or hard).term
            first = last + 1
            if new is not None and len(entries) > 1 and self.random.random() < 0.4:
                first = self.random.randrange(max(base, 1) + 1, last + 1)
            added = tuple(
                self._entry(index, term)
                for index in range(first, first + self.random.choice((0, 1, 1, 2, 5)))
            )
            save = self._numbered(new, added)
            saves.append(save)
            state = _after(state, save)[-1]
        return saves

    def _entry(self, index: int, term: int) -> Entry:
        size = self.random.choice((0, 20, 500, 5000, 9000))
        return Entry(index, term, BATCH, index * 10, self.random.randbytes(size))

    def _save(self, store: Store, saves: list[Save]) -> None:
        self.possible = [self.synced]
        for save in saves:
            self.possible += _after(self.possible[-1], save)
        store.write(saves)
        self._done()

    def _install(self, store: Store) -> None:
        index = self._last_index + self.random.randrange(-3, 20)
        snapshot = self.synced.restored.snapshot
        if index <= max(1, 0 if snapshot is None else snapshot.index):
            return
        term = self.synced.restored.hard_state.term + 1
        new = Snapshot(index, term, index * 10, CLUSTER)
        file = self.random.randbytes(self.random.choice((10, 3000)))
        hard = HardState(term, vote=None)
        entries = tuple(self._entry(index + 1 + n, term) for n in range(self.random.choice((0, 2))))
        save = self._numbered(hard, entries, new)
        self.possible = [self.synced, *_after(self.synced, save, file)]
        store.write([save], file)
        self._done()

    def _snapshot(self, store: Store) -> None:
        entry = self.random.choice(self.synced.restored.entries)
        new = Snapshot(entry.index, entry.term, entry.stamp, CLUSTER)
        file = self.random.randbytes(self.random.choice((10, 3000)))
        self.possible = [self.synced, self.synced.step((new, file, False))]
        store.put_snapshot(new, file)
        self._done()
        store.drop_through(max(0, entry.index - self.random.choice((0, 3))))

    def _done(self) -> None:
        self.synced = self.possible[-1]
        self.possible = [self.synced]


def _after(state: StoredState, save: Save, file: bytes = b"") -> list[StoredState]:
    """Return the state after each record is written.

    An interrupted write can leave the store in any of these states.
    """
    steps = []
    parts: list[HardState | Entry | tuple[Snapshot, bytes, bool]] = []
    if save.hard_state is not None:
        parts.append(save.hard_state)
    if save.snapshot is not None:
        parts.append((save.snapshot, file, True))
    for part in (*parts, *save.entries):
        state = state.step(part)
        steps.append(state)
    return steps or [state]


def state_of(opened: Opened) -> StoredState:
    """Return the state that a store recovered."""
    return StoredState(opened.restored, opened.snapshot_file)
