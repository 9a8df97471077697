"""Reports the lines and branches of the Python server and client that no test reaches.

It runs the fast tests and some simulator seeds, or pytest with the given arguments. The figures
never fail the run, but a failed test does.
"""

import os
import subprocess
import sys

from tools.builds.environments import ROOT
from tools.checks.runner import CORES

_FAST_TESTS = ["server/tests", "--ignore=server/tests/programs", "clients/python/tests"]
_SIMULATOR = ["ticketing_sim", "--seeds=8"]


def _coverage(*words: str) -> int:
    variables = {**os.environ, "COVERAGE_RCFILE": str(ROOT / "tools/checks/coverage.toml")}
    return subprocess.call([sys.executable, "-m", "coverage", *words], cwd=ROOT, env=variables)


def main(arguments: list[str]) -> int:
    """Measure, print the report, and write its pages."""
    programs = [["pytest", "-q", *arguments]]
    if not arguments:
        programs = [["pytest", "-q", f"-n{CORES}", "-m", "not slow", *_FAST_TESTS], _SIMULATOR]
    _coverage("erase")
    codes = [_coverage("run", "-m", *program) for program in programs]
    codes += [_coverage("combine", "--quiet"), _coverage("report"), _coverage("html")]
    return int(any(codes))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
