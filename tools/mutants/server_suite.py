"""Checks that this suite catches bugs deliberately injected into the server."""

import shlex
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from ticketing_conformance import server_suite
from ticketing_conformance.results import NO_VERDICT

from tools.mutants.mutate import Mutant

SUITE = Path(server_suite.__file__).parent
TEST_S = 150
# The time limit for the baseline run, which tests the unmodified server using two workers.
ALL_TESTS_S = 900
TESTS_FAILED = 1
"""pytest's exit code for a run that completed normally but had test failures."""
_PYTEST = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--tb=line")


def _node(case: str) -> str:
    module, _, test = case.removeprefix("server/").partition(".")
    return f"{SUITE / f'test_{module}.py'}::{test}"


def failure_with(path: Path, mutant: Mutant) -> str:
    """Run the test that should catch a mutant (a deliberately injected bug).

    Return the reason the test failed, or "" if it passed. `path` is the file that defines the
    mutant. Raise RuntimeError if the test hangs or can't be run.
    """
    mutated = [sys.executable, "-m", "tools.mutants.mutate", str(path), mutant.id]
    program = shlex.join([*mutated, "-m", "ticketing_server"])
    try:
        run = _run([*_PYTEST, "--server-program", program, _node(mutant.case)], TEST_S)
    except subprocess.TimeoutExpired:
        raise RuntimeError(f"the test did not end within {TEST_S} s") from None
    if run.returncode == 0:
        return ""
    if run.returncode != TESTS_FAILED or NO_VERDICT in run.stdout:
        raise RuntimeError(f"the run itself failed: {run.stdout[-600:]}{run.stderr[-300:]}")
    return run.stdout.strip().splitlines()[-1]


def failure_without(cases: Sequence[str]) -> str:
    """Run tests against the unmutated server.

    Return pytest's output if they fail, or "" if they pass.
    """
    nodes = sorted({_node(case) for case in cases})
    try:
        run = _run([*_PYTEST, "-n2", *nodes], ALL_TESTS_S)
    except subprocess.TimeoutExpired:
        return f"the tests did not end within {ALL_TESTS_S} s"
    return f"{run.stdout[-2000:]}{run.stderr[-300:]}" if run.returncode else ""


def _run(command: Sequence[str], seconds: float) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, timeout=seconds, check=False)
