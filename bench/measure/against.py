"""Benchmarks each client against the same client from another checkout.

Both sides run this checkout's benchmark programs against the same server, so only the client
differs. The other checkout is copied, because the builds would otherwise write into it. Each round
measures the other client twice, and the ratio of those two runs is the control.
"""

import shutil
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from measure import clients, other_servers, redis_servers, servers
from measure.clients import ROOT, Program
from measure.figure import OURS, Plan, in_turns

_BUILT = shutil.ignore_patterns("build", "target", "node_modules", "dist", "obj", ".venv")


def compare(plan: Plan, languages: Sequence[str], checkout: Path) -> Iterator[str]:
    """Yield the lines of a table with a row for each client of `languages` (all if empty)."""
    if not redis_servers.versions():
        raise servers.BenchError(redis_servers.MISSING)
    yield from other_servers.HEAD
    with tempfile.TemporaryDirectory(prefix="ticketing-bench-") as folder:
        other = Path(folder)
        shutil.copytree(checkout / "clients", other / "clients", ignore=_BUILT)
        shutil.copytree(ROOT / "bench" / "clients", other / "bench" / "clients", ignore=_BUILT)
        for program in clients.PROGRAMS:
            if not languages or program.language in languages:
                yield _row(plan, program, other)


def _row(plan: Plan, program: Program, other: Path) -> str:
    if reason := clients.build(program, ROOT) or clients.build(program, other):
        raise servers.BenchError(reason)
    callers, once = max(program.callers), replace(plan, rounds=1)
    kind = redis_servers.KINDS[0]
    with redis_servers.running(kind) as peer, servers.ticketingd() as server:

        def cpu_us(root: Path) -> float:
            return float(clients.run(program, root, server, peer, callers, once)[0][OURS]["cpu_us"])

        roots = {"other": other, "ours": ROOT, "control": other}
        sides = {side: partial(cpu_us, root) for side, root in roots.items()}
        rounds = list(in_turns(sides, plan.rounds))
    return other_servers.row(f"{program.title_with(callers)}, µs CPU per pair", rounds)
