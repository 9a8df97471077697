"""Runs the cores on the traces of many seeds, and reports each kind of fault once."""

from collections.abc import Mapping
from functools import partial

from ticketing_conformance.lockstep.census import kinds_in, wanted_kinds
from ticketing_conformance.lockstep.comparison import compare
from ticketing_conformance.lockstep.findings import describe, examine, shrink
from ticketing_conformance.lockstep.replayers import REFERENCE, Core
from ticketing_conformance.lockstep.steps import generate
from ticketing_conformance.lockstep.world import Run, play

FIXED_SEEDS = range(150)
STALLED_SHARE = 10
"""One in so many seeds also runs with stalls. That is slower, because each line is sent alone."""
_SHRUNK_MAX = 8


class Search:
    """The cores under test by client, and the faults that the seeds have shown."""

    def __init__(self, cores: Mapping[str, Core], reference: Core) -> None:
        self._cores = cores
        self._reference = reference
        self._seeds: dict[tuple[str, str], list[int]] = {}
        self._shortest: dict[tuple[str, str], Run] = {}
        self._unseen: set[str] = set()

    def compare(self, seeds: range) -> None:
        """Check the reference's invariants, and compare the other cores with it."""
        if _covers_fixed_seeds(seeds):
            self._unseen |= wanted_kinds()
        for seed in seeds:
            expected = play(self._reference, generate(seed))
            self._record(REFERENCE, seed, expected)
            if expected.fault:
                continue
            self._count(expected)
            for client, core in self._cores.items():
                if core is not self._reference:
                    self._record(client, seed, compare(core, expected))

    def stall(self, seeds: range) -> None:
        """Check each core's invariants, on traces with stalls."""
        if _covers_fixed_seeds(seeds):
            self._unseen.add("the line stall")
        for seed in seeds[::STALLED_SHARE]:
            for client, core in self._cores.items():
                run = play(core, generate(seed, stalls=True))
                self._record(client, seed, run)
                self._count(run)

    def failures(self) -> list[str]:
        """Describe each kind of fault. The most frequent kinds come with a shrunk trace."""
        failures: list[str] = []
        for (client, fault), seeds in sorted(self._seeds.items(), key=lambda it: -len(it[1])):
            text = f"{client}: {fault}"
            if len(failures) < _SHRUNK_MAX:
                rerun = partial(examine, self._cores.get(client, self._reference), self._reference)
                text = describe(client, shrink(self._shortest[client, fault], rerun))
            failures.append(f"{text}\nseeds with this fault: {len(seeds)}, first {seeds[0]}")
        if self._unseen and not failures:
            failures.append(f"no seed has {', '.join(sorted(self._unseen))}")
        return failures

    def _count(self, run: Run) -> None:
        if self._unseen and not run.fault:
            self._unseen.difference_update(kinds_in(run))

    def _record(self, client: str, seed: int, run: Run) -> None:
        if run.fault:
            kind = (client, run.fault)
            self._seeds.setdefault(kind, []).append(seed)
            runs = (self._shortest.get(kind, run), run)
            self._shortest[kind] = min(runs, key=lambda it: len(it.exchanges))


def _covers_fixed_seeds(seeds: range) -> bool:
    return FIXED_SEEDS[0] in seeds and FIXED_SEEDS[-1] in seeds
