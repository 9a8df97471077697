"""Runs the Celery recipes with a Redis broker."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from pair import Instance, check_pair
from python_apps import blocks, celery_variables, snippet, write_modules
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerThread

# Each worker also sends tasks, so that there is work as long as one of them lives.
SENDER = """
    import threading, time
    from celery import current_app, signals

    def send():
        while True:
            current_app.send_task("tasks.report", expires=5)
            time.sleep(0.1)

    @signals.worker_ready.connect
    def begin(**_):
        threading.Thread(target=send, daemon=True).start()
"""
# The first run never ends.
HANGS_ONCE = """
    import os, time

    def build_report(token):
        is_first = not os.path.exists("runs")
        with open("runs", "a") as runs:
            print(os.getpid(), file=runs)
        time.sleep(3600 * is_first)
"""
# It applies the page's schedule at 03:00, after these seconds.
TICK = """
import datetime, sys
from tasks import OncePerTick, app, locks

tick = datetime.datetime(2030, 1, 1, 3, tzinfo=datetime.UTC)
scheduler = OncePerTick(app)
entry = scheduler.schedule["report"]
entry.last_run_at = tick - datetime.timedelta(days=1)
entry.schedule.nowfun = lambda: tick + datetime.timedelta(seconds=int(sys.argv[1]))
scheduler.apply_async = lambda *_, **__: print("sent")
scheduler.apply_entry(entry)
"""
# At 03:00, an outage holds the scheduler up for 12 s. It prints the seconds until it wakes again.
SLOW_TICK = """
import datetime, ticketing
from tasks import OncePerTick, app, locks

now = datetime.datetime(2030, 1, 1, 3, tzinfo=datetime.UTC)

def fail_slowly(key):
    global now
    now += datetime.timedelta(seconds=12)
    raise ticketing.ConnectionFailedError("an outage")

locks.try_acquire = fail_slowly
app.conf.result_expires = None  # Otherwise Celery adds a task of its own.
scheduler = OncePerTick(app, max_interval=10**6)
entry = scheduler.schedule["report"]
entry.last_run_at = now - datetime.timedelta(days=1)
entry.schedule.nowfun = lambda: now
scheduler.tick()
print(round(scheduler.tick()))
"""
# It runs the scheduler for three days from this date in Berlin, and prints when it sends the task.
CLOCK_CHANGE = """
import datetime, sys, unittest.mock
from tasks import OncePerTick, app, locks

now = datetime.datetime.fromisoformat(f"{sys.argv[1]}T12:01Z")  # It must not wake at 03:00.
end = now + datetime.timedelta(days=3)
locks.try_acquire = unittest.mock.Mock()
app.conf.update(timezone="Europe/Berlin", result_expires=None)
app.now = lambda: now.astimezone(app.timezone)
scheduler = OncePerTick(app)
scheduler.producer = None
scheduler.apply_async = lambda *_, **__: print(f"{app.now():%H:%M}")
while now < end:
    now += datetime.timedelta(seconds=max(scheduler.tick(), 0.01))
"""
# The scheduler's job is to send a task.
SCHEDULE = """
    import os
    from celery import signals
    from reports import build_report

    beat_schedule = {"report": {"task": "tasks.report", "schedule": 0.2}}

    @signals.before_task_publish.connect
    def publish(**_):
        build_report(os.environ["TICKETING_TOKEN"])
"""


@pytest.fixture
def variables(tmp_path: Path) -> Iterator[dict[str, str]]:
    with celery_variables(tmp_path) as found:
        yield found


def tasks() -> str:
    return snippet("celery").replace("default_retry_delay=10", "default_retry_delay=0.2")


def worker() -> list[str]:
    return ["sh", "-c", f"exec {blocks('celery', 'sh')[0]}"]


def test_a_task_runs_once_at_a_time(tmp_path: Path, variables: dict[str, str]) -> None:
    write_modules(tmp_path, tasks=tasks(), celeryconfig=SENDER)
    variables["CELERY_CONFIG_MODULE"] = "celeryconfig"
    check_pair(worker(), tmp_path, cwd=tmp_path, variables=variables)


def test_the_task_of_a_killed_worker_runs_again(tmp_path: Path, variables: dict[str, str]) -> None:
    """It comes back at once, and meets the dead process's lease more often than three times."""
    write_modules(tmp_path, tasks=tasks().replace("lease=2", "lease=15"), reports=HANGS_ONCE)
    runs, output = tmp_path / "runs", tmp_path / "worker.out"
    with ServerThread() as server:
        with Instance(worker(), tmp_path, {**variables, "TICKETING_URL": server.url}, output):
            call = ["celery", "-A", "tasks", "call", "tasks.report"]
            subprocess.run(call, cwd=tmp_path, env=variables, check=True)
            eventually(lambda: runs.exists() and runs.read_text())
            os.kill(int(runs.read_text()), signal.SIGKILL)
            eventually(lambda: len(runs.read_text().split()) == 2)
        assert server.counters().tickets_ended["lease_over"] == 1


@pytest.mark.parametrize(
    ("late_s", "grace", "printed", "logged"),
    [(9, "0", "sent\n", ""), (11, "0", "", "may have sent"), (0, "1h", "", "paused grants")],
)
def test_a_tick_is_sent_promptly_or_reported(
    tmp_path: Path, late_s: int, grace: str, printed: str, logged: str
) -> None:
    write_modules(tmp_path, tasks="".join(blocks("celery")).replace("HOLD_S = 30", "HOLD_S = 1"))
    with ServerThread(restart_grace=grace) as server:
        done = subprocess.run(
            [sys.executable, "-c", TICK, str(late_s)],
            cwd=tmp_path,
            env={"TICKETING_URL": server.url},
            capture_output=True,
            text=True,
        )
        assert (done.returncode, done.stdout, server.counters().tickets) == (0, printed, 0)
    assert logged in done.stderr if logged else not done.stderr


def test_an_outage_does_not_delay_the_next_tick(tmp_path: Path, variables: dict[str, str]) -> None:
    write_modules(tmp_path, tasks="".join(blocks("celery")))
    command = [sys.executable, "-c", SLOW_TICK]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert done.stdout == f"{24 * 3600 - 12}\n", done.stderr
    assert "report is skipped: an outage" in done.stderr


@pytest.mark.parametrize("date", ["2030-03-30", "2030-10-26"], ids=["spring", "autumn"])
def test_no_tick_is_skipped_when_the_clocks_change(tmp_path: Path, date: str) -> None:
    write_modules(tmp_path, tasks="".join(blocks("celery")).replace("HOLD_S = 30", "HOLD_S = 0"))
    command = [sys.executable, "-c", CLOCK_CHANGE, date]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("03:00\n" * 3, "")


def test_one_scheduler_runs(tmp_path: Path, variables: dict[str, str]) -> None:
    write_modules(tmp_path, tasks=snippet("celery"), celeryconfig=SCHEDULE)
    supervisor = f"while :; do {snippet('celery', 'sh', -1)} sleep 0.2; done"
    variables["CELERY_CONFIG_MODULE"] = "celeryconfig"
    check_pair(["sh", "-c", supervisor], tmp_path, cwd=tmp_path, variables=variables)
