"""Runs the Celery recipes with a Redis broker."""

import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from pair import PATIENCE_S, check_pair
from python_apps import PATH, snippet, write_modules

# Each worker also sends tasks, so that there is work as long as one of them lives.
WORKER = """
    import threading, time
    from celery import signals
    from tasks import app, report

    def send():
        while True:
            report.apply_async(expires=5)
            time.sleep(0.1)

    @signals.worker_ready.connect
    def begin(**_):
        threading.Thread(target=send, daemon=True).start()
"""
# The scheduler's job is to send a task.
SCHEDULE = """
    import os
    from celery import signals
    from reports import build_report

    beat_scheduler = "celery.beat:Scheduler"
    beat_schedule = {"report": {"task": "tasks.report", "schedule": 0.2}}

    @signals.before_task_publish.connect
    def publish(**_):
        build_report(os.environ["TICKETING_TOKEN"])
"""


@pytest.fixture
def variables(tmp_path: Path) -> Iterator[dict[str, str]]:
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    path = tmp_path / "redis"
    words = ["redis-server", "--port", "0", "--unixsocket", str(path), "--save", ""]
    with subprocess.Popen(words, cwd=tmp_path, stdout=subprocess.DEVNULL) as broker:
        try:
            give_up = time.monotonic() + PATIENCE_S
            while not path.exists():
                assert broker.poll() is None
                assert time.monotonic() < give_up
                time.sleep(0.02)
            yield {"CELERY_BROKER_URL": f"redis+socket://{path}", "PATH": PATH}
        finally:
            broker.kill()


def test_a_task_runs_once_at_a_time(tmp_path: Path, variables: dict[str, str]) -> None:
    write_modules(tmp_path, tasks=snippet("celery"), worker=WORKER)
    line = "exec celery -A worker:app worker -c 2 -n w$INSTANCE --without-mingle --without-gossip"
    check_pair(["sh", "-c", line], tmp_path, cwd=tmp_path, variables=variables)


def test_one_scheduler_runs(tmp_path: Path, variables: dict[str, str]) -> None:
    write_modules(tmp_path, tasks=snippet("celery"), celeryconfig=SCHEDULE)
    supervisor = f"while :; do {snippet('celery', 'sh')} sleep 0.2; done"
    variables["CELERY_CONFIG_MODULE"] = "celeryconfig"
    check_pair(["sh", "-c", supervisor], tmp_path, cwd=tmp_path, variables=variables)
