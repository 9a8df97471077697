"""Test helpers for running the load generator."""

import json
import subprocess
from pathlib import Path
from typing import Any

from ticketing_conformance.time_scale import TIME_SCALE

RUN_SECONDS_MAX = 300 * TIME_SCALE


def run(loadgen: Path, *arguments: str | int) -> subprocess.CompletedProcess[str]:
    """Run the load generator to completion, without checking its exit code."""
    command = [str(loadgen), *map(str, arguments)]
    return subprocess.run(
        command, capture_output=True, text=True, timeout=RUN_SECONDS_MAX, check=False
    )


def report(done: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    """Check that a run with `--json` succeeded, and return its parsed output."""
    assert done.returncode == 0, done.stderr
    figures: dict[str, Any] = json.loads(done.stdout)
    return figures
