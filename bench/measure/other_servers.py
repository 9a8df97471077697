"""Compares the cost of exclusive locks with the servers of another checkout.

Each round measures the other server twice. The ratio of those two runs is the control: it shows
how large a difference the host's noise can produce.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path

from measure import load, release_build, servers, steady_figures
from measure.figure import Plan, Spread, in_turns, longest_ms, server_cpu_us
from measure.servers import Running
from measure.table import span

RATIO_MAX = 1.03
type Job = dict[str, str | float]
JOBS: dict[str, Job] = {
    "50 × 64": {"job": "pairs"},
    "50 × 64, contended": {"job": "contended"},
    "50 × 64, one contended key": {"job": "contended", "keys": 1},
}
HELD = 100_000
TARGET = release_build.WORKSPACE / "target" / "other"
HEAD = (
    "| workload | other checkout | this one | ratio | control | target |",
    "| --- | --- | --- | --- | --- | --- |",
)

type Start = Callable[[], AbstractContextManager[Running]]


def compare(plan: Plan, checkout: Path) -> Iterator[str]:
    """Yield the lines of a table with a row for each server and workload."""
    yield from HEAD
    with tempfile.TemporaryDirectory(prefix="ticketing-bench-") as folder:
        for name, other, ours in _servers(plan, checkout, Path(folder)):
            starts = {"other": other, "ours": ours, "control": other}
            with ExitStack() as stack:
                running = {side: stack.enter_context(start()) for side, start in starts.items()}
                for title, job in JOBS.items():
                    cpu = {side: partial(_cpu_us, plan, job, running[side]) for side in running}
                    rounds = in_turns(cpu, plan.rounds)
                    yield row(f"{name}, {title}, µs CPU per request", rounds)
            memory = {side: partial(_held_mb, start) for side, start in starts.items()}
            rounds = in_turns(memory, min(plan.rounds, 3))
            yield row(f"{name}, MB with {HELD:,} tickets", rounds)
    sources = checkout / "server" / "engine"
    if shutil.which("cargo") and (sources / "node").is_dir():
        other_program = release_build.build(sources, TARGET)
        programs = {
            "other": other_program,
            "ours": release_build.program(),
            "control": other_program,
        }
        for held in steady_figures.GOALS:
            waits = {side: partial(_longest_ms, plan, programs[side], held) for side in programs}
            rounds = in_turns(waits, min(plan.rounds, steady_figures.ROUNDS_MAX))
            yield row(f"three ticketingd, steady, {held:,} other locks, longest wait, ms", rounds)


def row(title: str, rounds: Iterable[Mapping[str, float]]) -> str:
    """Return the table row for the values of the sides `other`, `ours` and `control`."""
    values = [
        (it["other"], it["ours"], it["ours"] / it["other"], it["control"] / it["other"])
        for it in rounds
    ]
    other, ours, ratio, control = (Spread.of(list(column)) for column in zip(*values, strict=True))
    said = "met" if ratio.median <= max(RATIO_MAX, control.most) else "NOT MET"
    cells = (
        title,
        *map(span, (other, ours, ratio, control)),
        f"≤ {RATIO_MAX} or the control {said}",
    )
    return f"| {' | '.join(cells)} |"


def _install_table(python: str, checkout: Path, folder: Path) -> None:
    """Build another checkout's compiled table, and install it in `folder`."""
    sources = checkout / "server" / "engine"
    install = [python, "-m", "pip", "install", "--quiet", f"--target={folder}", str(sources)]
    subprocess.run(install, env=os.environ | {"CARGO_TARGET_DIR": str(TARGET)}, check=True)


def _servers(plan: Plan, checkout: Path, scratch: Path) -> Iterator[tuple[str, Start, Start]]:
    """Build the other checkout's servers. Yield each one's name, and how to start both sides."""
    imports = {"PYTHONPATH": os.pathsep.join([str(checkout / "server" / "src"), str(scratch)])}

    def with_table(table: str) -> tuple[Start, Start]:
        ours = partial(servers.ticketing, plan.python, "--engine", table)
        return partial(ours, variables=imports), ours

    yield "Python table", *with_table("python")
    if not shutil.which("cargo"):
        return
    _install_table(plan.python, checkout, scratch)
    sources = checkout / "server" / "engine"
    yield "compiled table", *with_table("native")
    if (sources / "ticketingd").is_dir():
        release_build.program()  # Build it before the measurements begin.
        other = partial(servers.ticketingd, program=release_build.build(sources, TARGET))
        yield "ticketingd", other, servers.ticketingd


def _cpu_us(plan: Plan, job: Job, server: Running) -> float:
    return server_cpu_us(load.run(server, **job, seconds=plan.seconds, warmup=0.2))


def _longest_ms(plan: Plan, program: str, held: int) -> float:
    return longest_ms(steady_figures.run(plan, program, held))


def _held_mb(start: Start) -> float:
    with start() as server:
        kib = load.run(server, job="hold", hold=HELD)["server_rss_kib"]["filled"]
    return float(kib) * 1024 / 1e6
