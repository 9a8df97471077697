"""Runs a small program that uses the client in a process of its own."""

import os
import subprocess
import sys
import textwrap

from waiting import LONG


def run_program(source: str, url: str, *, prelude: str = "") -> subprocess.CompletedProcess[str]:
    """Run a program to its end, and check that it succeeds. The name `LONG` is defined in it."""
    done = subprocess.run(
        [sys.executable, "-c", f"{prelude}\nLONG = {LONG}\n{textwrap.dedent(source)}"],
        env={**os.environ, "TICKETING_URL": url},
        capture_output=True,
        text=True,
        timeout=2 * LONG,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done
