"""Runs clang-format and clang-tidy on the C client. Both are pinned, because versions disagree."""

import os
import subprocess
import sys
from pathlib import Path

from tools.builds.environments import ROOT, Environment, digest
from tools.checks.runner import SKIPPED_EXIT

PINS = ("clang-format==23.1.8", "clang-tidy==23.1.8")
CLANG = Environment("clang")
CLIENT = ROOT / "clients" / "c"


def sources() -> list[str]:
    """Return the C and C++ files that aren't generated."""
    found = []
    for folder, inner, names in os.walk(CLIENT):
        inner[:] = [name for name in inner if name != "build"]
        found += [
            os.path.join(folder, name)
            for name in names
            if name.endswith((".c", ".h", ".cpp", ".hpp")) and "constants_gen" not in name
        ]
    return found


def main() -> int:
    """Install the tools if necessary, run them, and return the exit code."""
    try:
        # Without a wheel, pip would compile LLVM.
        CLANG.install("clang-format and clang-tidy", ["--only-binary=:all:", *PINS], [])
    except subprocess.CalledProcessError:
        print(f"pip could install no wheels of {' and '.join(PINS)} on this machine")
        return SKIPPED_EXIT
    # As a build, clang-tidy reads only what has changed. Other rules or pins change all flags.
    rules = digest([CLIENT / ".clang-tidy", Path(__file__)])
    tidy = [f"-DCMAKE_C_CLANG_TIDY={CLANG.bin / 'clang-tidy'}", f"-DCMAKE_C_FLAGS=-DTIDY_{rules}"]
    for command in (
        [str(CLANG.bin / "clang-format"), "--dry-run", "--Werror", *sources()],
        ["cmake", "-B", "build/tidy", "-DCMAKE_BUILD_TYPE=Debug", *tidy],
        ["cmake", "--build", "build/tidy"],
    ):
        if code := subprocess.call(command, cwd=CLIENT):
            return code
    return 0


if __name__ == "__main__":
    sys.exit(main())
