"""Runs a comparison with the last release's API, and fails for each break that isn't accepted.

Usage: `python -m tools.release.accepted_breaks PACKAGE COMMAND...`. The command prints each break
on a line that begins with `break: `, and then exits with 3. Any other failure is passed on.
"""

import subprocess
import sys
import tomllib
from collections.abc import Collection, Sequence
from pathlib import Path

from tools.builds.environments import ROOT

ACCEPTED = Path(__file__).with_suffix(".toml")
CHANGELOG = ROOT / "CHANGELOG.md"
BREAK_PREFIX = "break: "
EXIT_BREAKS = 3


def objections(
    package: str, found: Collection[str], accepted: Path = ACCEPTED, changelog: Path = CHANGELOG
) -> list[str]:
    """Return a line for each break that isn't accepted, and for each wrong entry of the list."""
    entries = tomllib.loads(accepted.read_text("utf-8")).get(package, [])
    listed = {line for entry in entries for line in entry["breaks"]}
    newest_section = changelog.read_text("utf-8").split("\n## ")[1]
    return [
        *(f"not accepted in {accepted.name}: {line}" for line in sorted(set(found) - listed)),
        *(f"accepted, but not found: {line}" for line in sorted(listed - set(found))),
        *(
            f"the newest section of {changelog.name} lacks the step: {entry['step']}"
            for entry in entries
            if f"**{entry['step']}**" not in newest_section
        ),
    ]


def compare(package: str, command: Sequence[str]) -> int:
    """Run a comparison, print its output and the objections, and return the exit code."""
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    print(result.stdout, end="")
    lines = [line.strip() for line in result.stdout.splitlines()]
    found = [line.removeprefix(BREAK_PREFIX) for line in lines if line.startswith(BREAK_PREFIX)]
    if result.returncode and not (result.returncode == EXIT_BREAKS and found):
        return result.returncode
    refused = objections(package, found)
    print("\n".join(refused) or f"{len(found)} breaks, all of them accepted")
    return 1 if refused else 0


if __name__ == "__main__":
    sys.exit(compare(sys.argv[1], sys.argv[2:]))
