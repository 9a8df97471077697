"""Runs the Celery page's beat and worker on three hosts, with its durations divided by 10."""

import re
from pathlib import Path

import pytest
from python_apps import blocks, celery_variables, edited, write_modules
from ticks import Schedule, check_ticks

# The job learns its tick from the clock of the beat that sent it.
REPORTS = """
    import os, time
    from contextlib import suppress
    from celery import current_task, signals

    @signals.before_task_publish.connect
    def note(headers, **_):
        with suppress(FileExistsError), open(headers["id"], "x") as sent:
            sent.write(str(time.time_ns() // 1_000_000))

    def record(line):
        with open(os.environ["JOB_LOG"], "a") as log:
            log.write(f"{line}\\n")

    def build_report(token):
        with open(current_task.request.id) as sent:
            record(f"start {os.getpid()} {sent.read()}")
        while os.path.exists(os.environ["JOB_GATE"]):
            time.sleep(0.02)
        record(f"end {os.getpid()}")
"""
# Celery's crontab has no seconds.
SECONDS = """
    from datetime import timedelta
    from celery import schedules

    class crontab(schedules.crontab):
        def remaining_estimate(self, last_run_at):
            tick = (last_run_at.timestamp() // 10 + 1) * 10
            return timedelta(seconds=tick - self.now().timestamp())
"""
SUPERVISOR = """
    {worker} & worker=$!
    {beat} & beat=$!
    trap 'kill $worker $beat; wait' TERM
    wait
"""


@pytest.mark.starts_early
def test_the_task_runs_once_per_tick(tmp_path: Path) -> None:
    code, count = re.subn(r"(delay=|_S = )(\d+)0\b", r"\1\2", "".join(blocks("celery")[:2]))
    assert count == 3
    code = edited(code, ("lazy=True", "lazy=True, lease=3"))
    code = code.replace("from celery.schedules import", "from seconds import")
    write_modules(tmp_path, tasks=code, reports=REPORTS, seconds=SECONDS)
    worker, beat, _ = (line.strip() for line in blocks("celery", "sh"))
    with celery_variables(tmp_path) as variables:
        outputs = check_ticks(
            ["sh", "-c", SUPERVISOR.format(worker=worker, beat=beat)],
            tmp_path,
            # Only the tick's key has a hold. It lasts 3 s, and the outage 4 s.
            Schedule(period_s=10, hold_s=0, lease_s=3),
            cwd=tmp_path,
            variables={**variables, "PYTHONUNBUFFERED": "1"},
            queued=True,
            ready=r"(?s)(?=.*celery beat v)(?=.*\[queues\])",
        )
    assert any("report is skipped" in output for output in outputs)
