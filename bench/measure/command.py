"""Measures the CPU time of one `ticketing run`, as a multiple of an empty Python program's."""

from __future__ import annotations

import compileall
import resource
import shutil
import subprocess
import sysconfig
import tempfile
import venv
from collections.abc import Iterator, Sequence
from operator import itemgetter
from pathlib import Path

from measure import servers
from measure.figure import OURS, Figure, Plan, Round

_PACKAGE = Path(__file__).resolve().parents[2] / "clients" / "python" / "src" / "ticketing"
_SCRIPT = "import sys\nfrom ticketing._cli.main import main\nsys.exit(main())\n"
_STARTS_PER_ROUND = 10
_EMPTY = "`python -c pass`"


def _measure(plan: Plan) -> Iterator[Round]:
    with tempfile.TemporaryDirectory() as folder, servers.ticketing(plan.python) as server:
        python = _install(Path(folder))
        variables = {"TICKETING_URL": f"ticketing://127.0.0.1:{server.port}"}
        programs = (
            [python, f"{folder}/ticketing", "run", "start", "--", "true"],
            [python, "-c", "pass"],
        )
        for _ in range(plan.rounds):
            ours, empty = _round(programs, variables)
            yield {OURS: {"cpu_ms": ours}, _EMPTY: {"cpu_ms": empty}}


def _install(folder: Path) -> str:
    """Put the byte-compiled package into an empty environment, and return its interpreter."""
    venv.create(folder, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    shutil.copytree(_PACKAGE, packages / "ticketing", ignore=shutil.ignore_patterns("__pycache__"))
    compileall.compile_dir(packages, quiet=1)
    (folder / "ticketing").write_text(_SCRIPT, encoding="utf-8")
    return str(folder / "bin" / "python")


def _round(programs: Sequence[Sequence[str]], variables: dict[str, str]) -> list[float]:
    """Return each program's mean CPU time. They take turns, so that load affects them alike."""
    turns = [[_cpu_ms(words, variables) for words in programs] for _ in range(_STARTS_PER_ROUND)]
    return [sum(column) / len(column) for column in zip(*turns, strict=True)]


def _cpu_ms(words: Sequence[str], variables: dict[str, str]) -> float:
    """Return the user and system time of a program and all of its child processes."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(words, env=variables, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1_000


FIGURE = Figure(
    "command",
    "`ticketing run KEY -- true`",
    _EMPTY,
    OURS,
    itemgetter("cpu_ms"),
    "ms CPU",
    5.0,
    at_least=False,
    measure=_measure,
    table="command",
)
