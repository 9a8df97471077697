"""The kinds of parts that `levels.py` lists. A command is written as for a shell."""

from __future__ import annotations

import shlex
import shutil
import sys
from collections.abc import Iterable, Sequence
from dataclasses import replace

from ticketing_conformance.adapters.languages import load_languages

from tools.builds.rust_modules import NODE, TABLE, folder_of
from tools.checks.runner import CORES, REPORTS, SLOTS, Command, Part

CLIENTS = frozenset(load_languages())
ENGINE = "--manifest-path=server/engine/Cargo.toml"
DAEMON = "server/engine/target/checked/ticketingd"
_PYTEST = f"-m pytest -q -rfEs --junitxml={REPORTS}/pytest.xml"


def command(line: str) -> Command:
    """Split a command into words. The program `python` stands for this interpreter."""
    program, *words = shlex.split(line)
    return (sys.executable if program == "python" else program, *words)


def each(flag: str, values: Iterable[str]) -> str:
    """Return a flag once for each value."""
    return " ".join(f"{flag}={value}" for value in values)


def _lacks(program: str) -> str:
    return "" if shutil.which(program) else f"{program} is not installed"


def run(
    name: str, *lines: str, needs: str = "", imports: str = "", slots: int = 1,
    has_tests: bool = False,
) -> Part:  # fmt: skip
    """Return a part that is skipped without the program `needs`. `imports` is a folder."""
    variables = {"PYTHONPATH": imports} if imports else {}
    commands, missing = [*map(command, lines)], needs and _lacks(needs)
    return Part(name, commands, variables, slots, has_tests=has_tests, missing=missing)


def generated(name: str, *lines: str, needs: str = "", slots: int = 1) -> Part:
    """Return a part whose generators report an outdated file instead of writing it."""
    return replace(run(name, *lines, needs=needs, slots=slots), environment={"CI": "true"})


def pytest(name: str, words: str, *, workers: int = CORES, slots: int = CORES) -> Part:
    """Return a part whose servers have the compiled lock table, if it can be built."""
    line = f"python {_PYTEST} -n{workers} --dist=worksteal {words}"
    return with_table(run(name, line, slots=slots, has_tests=True))


def pytest_in_turn(name: str, words: str) -> Part:
    """Return a part that runs its tests one after another."""
    return run(name, f"python {_PYTEST} {words}", has_tests=True)


def harness(name: str, words: str = "") -> Part:
    """Return a part that runs the conformance harness with all clients."""
    folder = f"conformance/report/{name.replace('/', '-')}"
    line = f"python -m ticketing_conformance --require-all --report={folder} {words}"
    part = run(name, line, slots=CORES, has_tests=True)
    part = with_daemon(part) if DAEMON in words else part
    return replace(part, builds=CLIENTS, other_reports=f"{folder}/junit.xml")


def server_suite(name: str, words: str = "") -> Part:
    """Return a part that runs the suite without clients, against a server that cargo builds."""
    part = harness(name, f"{words} --suite=server")
    return replace(part, builds=frozenset(), slots=1, missing=_lacks("cargo"))


def compatibility(name: str, words: str, commits: Sequence[str]) -> Part:
    """Return a part that runs cases with one side from each of these released commits."""
    folder = f"conformance/report/{name.replace('/', '-')}"
    line = f"python -m tools.trials.compatibility {words} --require-all"
    commands = [command(f"{line} --commit={one} --report={folder}/{one}") for one in commits]
    return replace(harness(name, words), commands=commands, other_reports=f"{folder}/*/junit.xml")


def sim(name: str, *runs: str, needs: str = "") -> Part:
    """Return a part that runs the simulator once for each list of options."""
    lines = (f"python -m ticketing_sim {options}" for options in runs)
    return with_rust_node(run(name, *lines, needs=needs, imports="server/sim", slots=CORES))


def sweep(name: str, words: str = "") -> Part:
    """Return a part that fails the system calls of real nodes."""
    return with_daemon(run(name, f"python -m tests.programs.io_sweep {words}", imports="server"))


def exit_hook(program: str) -> Part:
    """Return a part that tests the Python client's exit hook with another interpreter."""
    own = f".nox/{program}/bin/python"
    return run(
        f"exit-hook/{program}",
        f"{program} -m venv --clear .nox/{program}",
        f"{own} -m pip install --quiet 'pytest>=8,<10' --editable=server --editable=clients/python",
        f"{own} {_PYTEST} clients/python/tests/test_exit.py",
        needs=program,
        has_tests=True,
    )


def alone(part: Part) -> Part:
    """Let no other part run meanwhile, because this one races fixed times or elections."""
    return replace(part, slots=SLOTS)


def building(part: Part, *languages: str) -> Part:
    """Reserve the build folders of these clients, or of all."""
    return replace(part, builds=frozenset(languages) or CLIENTS)


def with_table(part: Part) -> Part:
    """Give the part's Python servers the compiled table, if cargo is there."""
    return _with_module(part, TABLE)


def with_daemon(part: Part) -> Part:
    """Build ticketingd first, or skip the part without cargo."""
    build = command(f"cargo build {ENGINE} --locked --profile=checked -pticketingd")
    return replace(part, first=(*part.first, build), missing=_lacks("cargo"))


def with_rust_node(part: Part) -> Part:
    """Build the Rust node for the part's Python code first, if cargo is there."""
    return _with_module(part, NODE)


def _with_module(part: Part, module: str) -> Part:
    if _lacks("cargo"):
        return part
    first = (*part.first, command(f"python -m tools.builds.rust_modules {module}"))
    paths = ":".join(filter(None, (part.environment.get("PYTHONPATH"), str(folder_of(module)))))
    return replace(part, first=first, environment={**part.environment, "PYTHONPATH": paths})


def after_build(parts: Sequence[Part]) -> list[Part]:
    """Put one part in front that builds what the others share, so that none waits for cargo."""
    builds = list(dict.fromkeys(it for part in parts if not part.missing for it in part.first))
    return [Part("build", builds, slots=SLOTS), *parts] if builds else list(parts)
