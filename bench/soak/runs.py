"""Runs the full soak tests. CI runs only parts of them.

Pass `--only NAME` one or more times to select specific tests. A summary of the results is printed
at the end.
"""

import argparse
import os
import subprocess
import sys
import time
from dataclasses import dataclass

from ticketing_conformance.adapters.languages import ROOT_DIR
from ticketing_conformance.mixed import CLUSTER_SUITE
from ticketing_conformance.script.cases import load_cases
from ticketing_conformance.suites.catalogue import CASES_DIR
from ticketing_server.driver.environment import clean_environment

PROGRAMS = "server/tests/programs"


@dataclass(frozen=True)
class LongRun:
    """The name, description and command line of a soak test."""

    name: str
    about: str
    command: tuple[str, ...]
    folder: str = ""
    """The directory that contains the command's module, if the module isn't installed."""


def _module(name: str, *options: str) -> tuple[str, ...]:
    return (sys.executable, "-m", name, *options)


OTHERS = (
    LongRun(
        "herd",
        "10,000 clients with tickets are back within 5 s after their leader was killed.",
        _module("bench.soak.herd"),
    ),
    LongRun(
        "interrupts",
        "The blocking Python client is interrupted at 20,000 random moments.",
        _module("pytest", "-q", "clients/python/tests/test_interrupts.py", "--interrupts=10000"),
    ),
    LongRun(
        "taking-turns",
        "Both servers are killed on one directory 200 times, and lose no grant.",
        _module("pytest", "-qs", f"{PROGRAMS}/durable/test_taking_turns.py", "--turns=200"),
    ),
    LongRun(
        "one-core",
        "On one core, ticketingd keeps 100,000 tickets and its disk's bound in a ten-minute flood.",
        _module("pytest", "-qs", f"{PROGRAMS}/shortages/test_one_core.py", "--flood-seconds=600"),
    ),
    LongRun(
        "faults-native",
        "For 30 minutes, three ticketingd fail in turn, and no client sees a violation.",
        _module("bench.soak.faults", "--nodes=native", "--slots=3"),
    ),
    LongRun(
        "faults-mixed",
        "For 30 minutes, five nodes of both servers fail in turn, and no client sees a violation.",
        _module("bench.soak.faults", "--nodes=mixed", "--slots=5"),
    ),
    LongRun(
        "steady-load",
        "Under the same load for an hour, three nodes stay quick and take no more memory.",
        _module("bench.soak.steady"),
    ),
    LongRun(
        "attacks",
        "While one client does its worst, another one's locks take 10 ms at most.",
        _module("bench.soak.attacks"),
    ),
    LongRun(
        "memory",
        "Under a cap of 1 GiB, every attack is refused in time, and a holder keeps its ticket.",
        _module("bench.soak.attacks", "--max-memory=1GiB"),
    ),
    LongRun(
        "mutants",
        "Every seeded bug of client and server is caught.",
        _module("ticketing_conformance", "--mutants"),
    ),
    LongRun(
        "fuzz",
        "Every fuzz target runs for an hour.",
        _module("ticketing_fuzz", "--seconds=3600"),
        folder="server/fuzz",
    ),
    LongRun(
        "two-tables",
        "For an hour, both lock tables get the same random entries and must do the same.",
        _module("tests.compiled_table.test_same_machine", "3600"),
        folder="server",
    ),
    LongRun(
        "simulation",
        "The simulator tries new seeds for 25 minutes.",
        _module("ticketing_sim", "--seconds=1500", "--engine=mixed"),
        folder="server/sim",
    ),
    LongRun(
        "simulated-bugs",
        "The simulator finds every seeded bug.",
        _module("ticketing_sim", "--bugs"),
        folder="server/sim",
    ),
)
"""The soak tests that aren't part of the cluster suite."""


def long_runs() -> list[LongRun]:
    """Return all soak tests, including the long-running versions of cluster cases."""
    found = []
    for path in sorted((CASES_DIR / CLUSTER_SUITE).glob("*.case")):
        for case in load_cases(path):
            if case.counts:
                report = ROOT_DIR / "conformance" / "report" / "soak" / case.name
                options = ("--soak", f"--report={report}", f"--case={case.id}")
                command = _module("ticketing_conformance", *options)
                found.append(LongRun(case.name, case.about, command))
    return [*found, *OTHERS]


def main() -> int:
    """Run the selected tests one at a time, and return 1 if any fail or 0 otherwise."""
    runs = {run.name: run for run in long_runs()}
    parser = argparse.ArgumentParser(prog="bench.soak.runs", description=__doc__)
    parser.add_argument(
        "--only", action="append", metavar="NAME", choices=runs, help=f"of: {', '.join(runs)}"
    )
    wanted = parser.parse_args().only or list(runs)
    said = []
    failed = 0
    for name in wanted:
        run = runs[name]
        print(f"\n=== {name}: {run.about}", flush=True)
        began = time.monotonic()
        environment = clean_environment()
        if run.folder:
            imports = [str(ROOT_DIR / run.folder), environment.get("PYTHONPATH", "")]
            environment["PYTHONPATH"] = os.pathsep.join(filter(None, imports))
        code = subprocess.run(run.command, cwd=ROOT_DIR, env=environment, check=False).returncode
        failed += code != 0
        said.append(f"{'ok' if code == 0 else 'FAILED'}  {time.monotonic() - began:6.0f} s  {name}")
    print("\n" + "\n".join(said))
    print(f"{len(wanted) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
