"""Runs one simulation per seed, using all CPU cores, and summarises the results."""

import os
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import dataclass, field
from itertools import islice
from multiprocessing import get_context, parent_process
from threading import Thread
from typing import TextIO

from ticketing_sim.difference import Difference
from ticketing_sim.disk import Crashed
from ticketing_sim.schedule import Broken
from ticketing_sim.seeds import KEPT
from ticketing_sim.variant import KINDS, PYTHON_ONLY, Variant
from ticketing_sim.world import World, size_of

SECONDS = 60.0
"""The default run length for each seed, in simulated seconds."""
RARE = (
    "truncation",
    "connection drained",
    "replicas compared",
    "snapshot during an election",
    "failover grace over",
    "transfer off",
    "torn tail",
    "snapshot installed",
    "start refused",
    "node voted again after a wipe",
    "failover while some were held back",
    "crash in a disk step",
    "back-pressure",
    "image compared and restored",
    "power lost everywhere",
    "election",
    "transfer",
    "disk error",
    "forced release",
    "adopted",
    "event taken_over",
    "event idle_timeout",
    "version 3 granted",
    "version 3 undecided",
    "quiet client looked at",
    "trial: slow disks",
    "trial: hung disk",
    "trial: reverted follower",
    "node retired",
    "inspected",
    "forbidden",
    "upgrade pending",
    "event table_version",
    "old node refused",
    "disaster: last write damaged",
    "power lost during the pause after a cut log",
    "disaster: all disks empty",
    "power lost during a paused founding",
    "disaster: pause ended",
    "disaster: pause shortened",
    "disaster: the successor gives way",
    "power lost after the successor's first grant",
    "large message lost",
    "trial: leader narrow outwards",
    "trial: leader narrow",
    "trial: leader distant",
    "trial: all distant",
    "trial: all narrow",
    "trial: slow snapshot",
    "trial: damaged snapshot",
    "trial: deleted snapshot",
    "event snapshot_damaged",
    "disaster: the successor only extends",
    "disaster: the successor only grows",
    "node stopped-replaced",
    "node stopped-gave-way",
    "trial: all slow",
    "all links slow",
)
"""Events that must happen at least once with the default seeds."""
NOT_IN_RUST = ("version 3 granted", "version 3 undecided")
"""The events of `RARE` that a seed with Rust nodes can't have, because they lack version 3."""
ONLY_IN_RUST = ("entries read after a start", "entry read for a peer", "snapshot rebuilt in Rust")
"""Further events that must happen if the seeds have Rust nodes."""


@dataclass
class Outcome:
    """The result of running the simulation with one seed."""

    seed: int
    failure: str
    """Why the run failed, or "" if it succeeded."""
    digest: int = 0
    events: int = 0
    commands: int = 0
    simulated_s: float = 0.0
    cpu_s: float = 0.0
    counters: Counter[str] = field(default_factory=Counter)
    variant: Variant = PYTHON_ONLY

    @property
    def is_crash(self) -> bool:
        """Whether the run ended with an unexpected exception instead of a failed check."""
        return bool(self.failure) and not self.failure.startswith(f"{Broken.__name__}: ")

    @property
    def is_difference(self) -> bool:
        """Whether the run ended because the Rust code did something other than the Python code."""
        return self.failure.startswith(f"{Difference.__name__}: ")


def play(
    seed: int, seconds: float = SECONDS, trace: TextIO | None = None, variant: Variant = PYTHON_ONLY
) -> Outcome:
    """Run the simulation with one seed, and return the outcome.

    If the run fails, the outcome includes the reason.
    """
    began_s = time.process_time()
    failure = ""
    world = World(seed, seconds, trace, variant)
    try:
        world.run()
    except (Exception, Crashed) as error:
        failure = f"{type(error).__name__}: {error}"
        if trace is not None:
            trace.write("".join(traceback.format_exception(error)))
    return Outcome(
        seed,
        failure,
        world.schedule.digest,
        world.schedule.events,
        world.applied,
        world.schedule.now_ns / 1e9,
        time.process_time() - began_s,
        world.counters,
        variant,
    )


def _end_with_parent() -> None:
    """Make this process exit as soon as its parent does, even if the parent is killed."""
    parent = parent_process()
    assert parent is not None

    def watch() -> None:
        parent.join()
        os._exit(1)

    Thread(target=watch, daemon=True).start()


def in_turn(seeds: Iterable[int]) -> Iterator[tuple[int, Variant]]:
    """Give each seed one kind of node. A seed that has once found a bug gets every kind."""
    for seed in seeds:
        kinds = KINDS if seed in KEPT else [KINDS[seed % len(KINDS)]]
        # Memory mode has no node.
        yield from ((seed, kind) for kind in (kinds if size_of(seed) else [PYTHON_ONLY]))


def play_all(runs: Iterable[tuple[int, Variant]], seconds: float = SECONDS) -> Iterator[Outcome]:
    """Run each seed with its variant, in parallel, and yield each outcome when it is ready."""
    cores = os.cpu_count() or 1
    runs = iter(runs)
    with ProcessPoolExecutor(cores, get_context("spawn"), _end_with_parent) as pool:
        running: set[Future[Outcome]] = set()
        while True:
            for seed, variant in islice(runs, 2 * cores - len(running)):
                running.add(pool.submit(play, seed, seconds, None, variant))
            if not running:
                return
            done, running = wait(running, return_when=FIRST_COMPLETED)
            for future in done:
                yield future.result()


def replay_command(seed: int, seconds: float, variant: Variant = PYTHON_ONLY) -> str:
    """Return the command that reruns the simulation with the given seed."""
    more = "" if seconds == SECONDS else f" --simulated {seconds:g}"
    return f"./nox -s sim -- --seed {seed}{more}{variant.options()}"


def report(outcomes: list[Outcome]) -> None:
    """Print a summary of what happened across all seeds."""
    counters: Counter[str] = Counter()
    for outcome in outcomes:
        counters.update(outcome.counters)
    hours = sum(outcome.simulated_s for outcome in outcomes) / 3600
    print(
        f"{len(outcomes)} seeds, {hours:.2f} simulated hours, "
        f"{sum(outcome.events for outcome in outcomes)} events, "
        f"{sum(outcome.commands for outcome in outcomes)} entries and commands applied, "
        f"{counters['election']} elections, {counters['snapshot installed']} snapshots installed, "
        f"{sum(outcome.cpu_s for outcome in outcomes):.0f} s of processor time"
    )
    for name, count in sorted(counters.items()):
        print(f"  {count:8} {name}")


def missing(outcomes: list[Outcome], variant: Variant = PYTHON_ONLY) -> list[str]:
    """Return the rare events that this variant can cause, and that occurred in no run."""
    wanted = list(RARE)
    if variant.node != "python":
        wanted = [name for name in (*RARE, *ONLY_IN_RUST) if name not in NOT_IN_RUST]
    return [name for name in wanted if not any(outcome.counters[name] for outcome in outcomes)]
