"""Injects deliberate bugs, one at a time, to check that the simulator finds them.

`bugs.toml` lists the bugs. Each entry specifies a module, a snippet of its source, the replacement,
and the maximum number of seeds the simulator may take to find the bug. The code is patched at
import time, so no files are changed. If the snippet doesn't occur exactly once in the module, the
entry is stale, and the bug counts as missed.

With lockstep, only the bugs of the Raft core are tried. The Rust core doesn't have them, and each
must show as a difference between the two cores before any other check fails.

With native nodes, each bug's table `rust` is used instead. It patches a copy of the Rust node.

A bug with a `model` is for the search of every interleaving, and needs no `seeds`.
"""

import os
import signal
import subprocess
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

from ticketing_sim.rust_seeding import build_with
from ticketing_sim.seeding import STALE_EXIT, Patch, Stale, check, plant

if TYPE_CHECKING:
    from ticketing_sim.runs import Outcome  # Must be imported after the bug is inserted.

LIST = Path(__file__).with_name("bugs.toml")
SEEDS_MAX = 50
PYTHON, LOCKSTEP, NATIVE, SEARCH = "python", "lockstep", "native", "search"
"""The ways to look for a bug."""
_CPU_LIMIT_S = 900
"""Only CPU time counts, because these checks run at a low priority beside others."""
_FOUND_EXIT = 7
_RAFT = "ticketing_server.raft."
_NODE = tuple(f"ticketing_server.{name}." for name in ("cluster", "storage", "dispatcher"))
_OUTSIDE_THE_CORE = f"{_RAFT}succession"
"""The core doesn't use this module. Its bug is in `followed_by`, which only `recover` calls, and
which therefore has no counterpart in Rust."""


@dataclass(frozen=True)
class Bug:
    """A deliberately injected bug."""

    id: str
    about: str
    seeds: int
    """The simulator must find the bug within this many seeds. With 0, it doesn't try."""
    first: int
    """The first seed to try. To save time, choose one of the default seeds that finds the bug."""
    patches: tuple[Patch, ...]
    breaks: str = ""
    """The expected error text, if the bug causes an exception rather than a failed check."""
    rust: Bug | None = None
    """The same bug in the Rust node."""
    not_in_rust: str = ""
    """Why the Rust node can't have this bug."""
    model: str = ""
    """The model in which the search must find the bug."""
    check: str = ""
    """The check of the search that must fail."""
    harmless: str = ""
    """Why the bug breaks no guarantee. If this is set, the search must pass instead."""

    @property
    def is_in_node(self) -> bool:
        """Whether the bug needs `rust` or `not_in_rust`."""
        return any(patch.module.startswith(_NODE) for patch in self.patches)

    @property
    def is_in_raft_core(self) -> bool:
        """Whether lockstep must find this bug."""
        modules = {patch.module for patch in self.patches}
        return any(name.startswith(_RAFT) for name in modules - {_OUTSIDE_THE_CORE})

    def is_found(self, outcome: Outcome) -> bool:
        """Return whether a run failed because of this bug. Unexpected exceptions don't count."""
        if outcome.is_crash:
            return bool(self.breaks) and self.breaks in outcome.failure
        return bool(outcome.failure)


def _read(entry: dict[str, Any]) -> Bug:
    patches = tuple(Patch(**patch) for patch in entry.get("patches", ()))
    if "find" in entry:
        patches += (Patch(entry["module"], entry["find"], entry["replace"]),)
    head = {"id": entry["id"], "about": entry["about"], "seeds": entry.get("seeds", 0)}
    bug = Bug(
        **head,
        first=entry.get("first", 0),
        patches=patches,
        breaks=entry.get("breaks", ""),
        rust=_read(head | entry["rust"]) if "rust" in entry else None,
        not_in_rust=entry.get("not_in_rust", ""),
        model=entry.get("model", ""),
        check=entry.get("check", ""),
        harmless=entry.get("harmless", ""),
    )
    if bool(bug.check) + bool(bug.harmless) != bool(bug.model):
        raise ValueError(f"{bug.id}: `model` goes with either `check` or `harmless`")
    if not (0 if bug.model else 1) <= bug.seeds <= SEEDS_MAX or not patches:
        raise ValueError(f"{bug.id}: {bug.seeds} seeds, {len(patches)} patches")
    return bug


def load_bugs(path: Path = LIST) -> list[Bug]:
    """Load the bug list, raising `ValueError` if it is invalid."""
    bugs: list[Bug] = []
    for entry in tomllib.loads(path.read_text(encoding="utf-8"))["bug"]:
        bug = _read(entry)
        if bug.id in [other.id for other in bugs]:
            raise ValueError(f"{bug.id} is there twice")
        bugs.append(bug)
    return bugs


def _bugs_of(mode: str) -> list[Bug]:
    if mode == NATIVE:
        return [bug.rust for bug in load_bugs() if bug.rust is not None]
    if mode == SEARCH:
        return [bug for bug in load_bugs() if bug.model]
    return [bug for bug in load_bugs() if bug.seeds and (bug.is_in_raft_core or mode == PYTHON)]


def _seed_and_run(wanted: str, mode: str = PYTHON, cpu_limit_s: str = "0") -> int:
    """Inject a bug, then run the simulation with one seed after another until it fails.

    This function must run in a separate process. SIGPROF ends it at the limit, unless that is 0.
    """
    signal.setitimer(signal.ITIMER_PROF, float(cpu_limit_s))
    bug = next(bug for bug in _bugs_of(mode) if bug.id == wanted)
    with TemporaryDirectory(prefix="ticketing-bug-") as folder:
        try:
            if mode == NATIVE:
                build_with(bug.patches, Path(folder))
                sys.path.insert(0, folder)
            else:
                check(bug.patches)
                plant(bug.patches)
        except Stale as stale:
            print(f"stale: {stale}")
            return STALE_EXIT
        except subprocess.CalledProcessError:
            print(f"stale: no build; `python -m ticketing_sim.bugs {wanted} {mode}` shows why")
            return STALE_EXIT
        return _search(bug) if mode == SEARCH else _simulate(bug, mode)


def _search(bug: Bug) -> int:
    from ticketing_sim.search.explore import Search
    from ticketing_sim.search.models import MODELS

    result = Search(MODELS[bug.model]).run()
    if bug.harmless and result.has_passed:
        print(f"harmless, as expected: in {bug.model}, {result}")
        return _FOUND_EXIT
    print(*result.trace, f"in {bug.model}, {result}", sep="\n")
    return _FOUND_EXIT if result.violation.startswith(f"{bug.check}:") else 0


def _simulate(bug: Bug, mode: str) -> int:
    from ticketing_sim.runs import play
    from ticketing_sim.variant import Variant
    from ticketing_sim.world import size_of

    is_lockstep = mode == LOCKSTEP
    variant = Variant(node="native" if mode == NATIVE else "python", lockstep=is_lockstep)
    crash = ""
    for number, seed in enumerate(range(bug.first, bug.first + bug.seeds)):
        if mode != PYTHON and not size_of(seed):
            continue
        outcome = play(seed, variant=variant)
        if outcome.is_difference or (bug.is_found(outcome) and not is_lockstep):
            print(f"{number + 1} seeds, by seed {seed}: {outcome.failure.splitlines()[0]}")
            return _FOUND_EXIT
        if outcome.failure and is_lockstep:
            print(f"seed {seed} failed without a difference: {outcome.failure.splitlines()[0]}")
            return 0
        if outcome.failure:
            crash = f"; seed {seed} crashed, which finds nothing: {outcome.failure.splitlines()[0]}"
    print(f"not found in {bug.seeds} seeds{crash}")
    return 0


def find(bug: Bug, mode: str = PYTHON, cpu_limit_s: float = _CPU_LIMIT_S) -> tuple[bool, str]:
    """Run the simulator with a bug injected.

    Return whether the simulator found the bug, along with its output.
    """
    done = subprocess.run(
        [sys.executable, "-m", "ticketing_sim.bugs", bug.id, mode, str(cpu_limit_s)],
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode == -signal.SIGPROF:
        return False, f"no end within {cpu_limit_s:g} s of CPU time"
    output = done.stdout.strip() or done.stderr.strip() or f"exit {done.returncode}"
    return done.returncode == _FOUND_EXIT, output


def find_all(share: str, only: str | None, mode: str = PYTHON) -> int:
    """Check whether the simulator finds the listed bugs, and return the exit code.

    `share` selects a shard of the list, such as 1/4 for the first of four. If `only` is set, just
    the bug with that id is checked.
    """
    number, shares = (int(part) for part in share.split("/"))
    bugs = [bug for bug in _bugs_of(mode) if only in (None, bug.id)][number - 1 :: shares]
    missed = 0
    with ThreadPoolExecutor(os.cpu_count() or 1) as threads:
        results = threads.map(partial(find, mode=mode), bugs)
        for bug, (is_found, output) in zip(bugs, results, strict=True):
            details, _, how = output.rpartition("\n")
            if only and details:
                print(details)
            missed += not is_found
            print(f"{'found ' if is_found else 'MISSED'} {bug.id}: {how[:200]}", flush=True)
    print(f"{len(bugs) - missed} of {len(bugs)} bugs found")
    return bool(missed or not bugs)


if __name__ == "__main__":
    raise SystemExit(_seed_and_run(*sys.argv[1:]))
