"""Runs a Python program with a seeded bug.

Usage: `python -m tools.mutants.mutate LIST ID PROGRAM …`. LIST is a TOML file of mutants,
ID is the id of one of them, and PROGRAM is a file, or `-m` followed by a module name. The source
code is patched only in memory, when the affected module is imported. The program starts only if the
code to be replaced occurs exactly once in that module.
"""

import os
import runpy
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

from server.sim.ticketing_sim import seeding
from server.sim.ticketing_sim.seeding import STALE_EXIT, Patch, Stale


@dataclass(frozen=True)
class Mutant:
    """A seeded bug, and the case that must catch it."""

    id: str
    about: str
    module: str
    find: str
    replace: str
    case: str
    req: str
    api: str = "async"
    """Which of the Python client's APIs the case uses."""
    breaks: str = ""
    """Text that must appear in the error message.

    Set this only for bugs that are expected to cause a hang or crash.
    """

    @property
    def patch(self) -> Patch:
        """The patch that introduces the bug."""
        return Patch(self.module, self.find, self.replace)


def load_mutants(path: Path) -> list[Mutant]:
    """Return the mutants in a TOML file.

    Raises ValueError if two mutants have the same id, or if a mutant doesn't change the code.
    """
    entries = tomllib.loads(path.read_text(encoding="utf-8"))["mutant"]
    mutants = [Mutant(**entry) for entry in entries]
    seen: set[str] = set()
    for mutant in mutants:
        if mutant.id in seen:
            raise ValueError(f"{path.name}: mutant {mutant.id} is defined twice")
        if mutant.find == mutant.replace:
            raise ValueError(f"{path.name}: mutant {mutant.id} changes nothing")
        seen.add(mutant.id)
    return mutants


def check(mutant: Mutant) -> None:
    """Check that the code to be replaced occurs exactly once in the mutant's module.

    Raise Stale if it doesn't.
    """
    try:
        seeding.check([mutant.patch])
    except Stale as stale:
        raise Stale(f"mutant {mutant.id}: {stale}") from None


def main(arguments: list[str]) -> None:
    """Inject the bug, then run the program."""
    if len(arguments) < 3:
        print("usage: mutate LIST ID (PROGRAM | -m MODULE) ARGUMENTS…", file=sys.stderr)
        raise SystemExit(2)
    path, wanted, *program = arguments
    mutant = next((one for one in load_mutants(Path(path)) if one.id == wanted), None)
    if mutant is None:
        print(f"there is no mutant {wanted} in {path}", file=sys.stderr)
        raise SystemExit(2)
    try:
        check(mutant)
    except Stale as stale:
        print(stale, file=sys.stderr)
        raise SystemExit(STALE_EXIT) from None
    seeding.plant([mutant.patch])
    if program[0] == "-m":
        # Make the server use the Python lock table, because bugs can't be injected into the
        # compiled one.
        os.environ["TICKETING_ENGINE"] = "python"
        sys.argv = program[1:]
        runpy.run_module(program[1], run_name="__main__", alter_sys=True)
    else:
        sys.argv = program
        sys.path[0] = os.path.dirname(os.path.abspath(program[0]))
        runpy.run_path(program[0], run_name="__main__")


if __name__ == "__main__":
    main(sys.argv[1:])
