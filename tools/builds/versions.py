"""Says whether a tool is installed and new enough. One that is too old counts as missing.

This module runs before anything is installed, so it uses only the standard library.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from functools import cache

MINIMUMS = {
    "cargo": "1.100",
    "rustc": "1.100",
    "node": "26",
    "go": "1.27",
    "ruby": "3.1",
    "javac": "25",
    "mvn": "3.10",
    "dotnet": "8",
    "cmake": "4.4",
    "cc": "16",
    "c++": "16",
}
_VERSION_FLAGS = {"go": "version", "javac": "-version", "cc": "-dumpversion", "c++": "-dumpversion"}
_VERSION = re.compile(r"(?<!\[)\d+(\.\d+)*")
"""The first number that isn't a colour's code, which Debian's Maven prints even into a pipe."""
_ANSWER_S = 300


@cache
def lacks(program: str) -> str:
    """Return why a program can't be used, or "" if it can."""
    if not shutil.which(program):
        return f"{program} is not installed"
    if program not in MINIMUMS:
        return ""
    needed = f"{program} {MINIMUMS[program]} or newer is needed"
    command = [program, _VERSION_FLAGS.get(program, "--version")]
    try:
        done = subprocess.run(command, capture_output=True, timeout=_ANSWER_S, check=True)
    except OSError, subprocess.SubprocessError:
        return f"{needed} (`{' '.join(command)}` fails)"
    found = _VERSION.search((done.stdout or done.stderr).decode(errors="replace"))
    if found and numbers(found[0]) < numbers(MINIMUMS[program]):
        return f"{needed} (found {found[0]})"
    return ""


def numbers(version: str) -> list[int]:
    """Return a version in a form that sorts correctly: as text, 0.10 comes before 0.9."""
    return [int(number) for number in re.findall(r"\d+", version)]


def main(programs: Sequence[str]) -> str | None:
    """Return what is wrong with these programs, or with the installed ones if none is given."""
    programs = programs or [program for program in MINIMUMS if shutil.which(program)]
    return "; ".join(filter(None, map(lacks, programs))) or None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
