"""Runs the crontab in docs/recipes.md on three hosts, with its durations divided by 12."""

import re
from pathlib import Path

import pytest
from python_apps import PATH
from ticks import Schedule, check_ticks

from tools.builds.environments import ROOT

# A job that finishes its work after SIGTERM, which `ticketing run` passes on to all its processes.
JOB = """#!/bin/sh
trap '' TERM
echo "start $$ $(date +%s%3N)" >> "$JOB_LOG"
while [ -e "$JOB_GATE" ]; do sleep 0.02; done
echo "end $$" >> "$JOB_LOG"
"""


@pytest.mark.starts_early
def test_the_cron_job_runs_once_per_tick(tmp_path: Path) -> None:
    page = (ROOT / "docs/recipes.md").read_text("utf-8")
    (line,) = re.findall(r"^0 3 \* \* \* (ticketing run .* --) \S+$", page, re.MULTILINE)
    (job := tmp_path / "nightly.sh").write_text(JOB)
    job.chmod(0o755)
    line = line.replace(" 1m ", " 5s ").replace(" 1h ", " 5m ")
    check_ticks(
        ["sh", "-c", f"exec {line} ./nightly.sh"],
        tmp_path,
        Schedule(period_s=10, hold_s=5, lease_s=5),
        cwd=tmp_path,
        variables={"PATH": PATH},
        per_tick=True,
    )
