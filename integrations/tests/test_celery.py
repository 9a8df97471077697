"""Runs the Celery recipes with a Redis broker."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
from pair import PATIENCE_S, Instance, check_pair
from python_apps import (
    blocks,
    celery_variables,
    check_own_test,
    edited,
    page_text,
    snippet,
    write_modules,
)
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.testing import ServerThread

WITH_BEAT = "".join(blocks("celery")[:2])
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
# Each run lasts until the file `finish` appears, and removes it.
WAITS = """
    import os, time

    def build_report(token):
        print("the report began")
        while not os.path.exists("finish"):
            time.sleep(0.02)
        os.remove("finish")
"""
# It does at once what a worker does when the visibility timeout is over.
REDELIVER = """
from tasks import app

options = {"visibility_timeout": 0, "unacked_mutex_key": "own"}
app.connection(transport_options=options).channel().qos.restore_visible()
"""
DJANGO_SETTINGS = """
    INSTALLED_APPS = ["django_celery_beat"]
    DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "beat.db"}}
"""
STORE_A_SCHEDULE = """
from django.core.management import call_command
from django_celery_beat.models import IntervalSchedule, PeriodicTask

call_command("migrate")
interval = IntervalSchedule.objects.create(every=1, period="seconds")
PeriodicTask.objects.create(name="stored", task="tasks.report", interval=interval)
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


@contextmanager
def running_report(folder, variables, code):
    """Send one message, and yield the worker that has begun its task, and the lock server."""
    write_modules(folder, tasks=code, reports=WAITS)
    with ServerThread() as server:
        own = {**variables, "TICKETING_URL": server.url}
        with Instance(worker(), folder, own, folder / "worker.out") as instance:
            call = ["celery", "-A", "tasks", "call", "tasks.report"]
            subprocess.run(call, cwd=folder, env=variables, check=True, timeout=PATIENCE_S)
            instance.wait_for("the report began")
            yield instance, server


@pytest.mark.parametrize("limit", ["Soft", "Hard"])
def test_a_long_task_fails_before_it_is_delivered_again(tmp_path, variables, limit):
    visibility, soft, hard = map(int, re.findall(r'(?:timeout": |limit=)(\d+)', tasks()))
    assert soft < hard < visibility
    code = edited(tasks(), (f"={soft}", f"={2 * TIME_SCALE}"))
    if limit == "Hard":
        ignore = "import signal; signal.signal(signal.SIGUSR1, signal.SIG_IGN)"  # the soft limit
        code = edited(
            code, (f"={hard}", f"={3 * TIME_SCALE}"), ("with locks", f"{ignore}\n    with locks")
        )
    with (
        running_report(tmp_path, variables, code) as (instance, server),
        redis.Redis(unix_socket_path=str(tmp_path / "redis")) as broker,
    ):
        instance.wait_for(f"{limit} time limit")
        eventually(lambda: server.counters().tickets == 0, "the key to be free")
        eventually(lambda: not broker.exists("celery", "unacked"), "the message to be gone")
        assert instance.output.read_text().count("the report began") == 1


def test_a_task_that_outlasts_the_visibility_timeout_runs_again(tmp_path, variables):
    with running_report(tmp_path, variables, tasks()) as (instance, _):
        command = [sys.executable, "-c", REDELIVER]
        subprocess.run(command, cwd=tmp_path, env=variables, check=True, timeout=PATIENCE_S)
        (tmp_path / "finish").touch()
        instance.wait_for("(?s)the report began.*the report began")


def test_a_task_finishes_after_sigterm(tmp_path, variables):
    with running_report(tmp_path, variables, blocks("celery")[0]) as (instance, server):
        instance.process.terminate()
        instance.wait_for("Warm shutdown")
        assert server.counters().tickets == 1
        (tmp_path / "finish").touch()
        assert instance.process.wait(PATIENCE_S) == 0
        assert not (tmp_path / "finish").exists()
        assert server.counters().tickets == 0


def test_the_test_on_the_page(tmp_path):
    write_modules(tmp_path, tasks=WITH_BEAT)
    check_own_test("celery", tmp_path, "test_tasks.py")


@pytest.mark.parametrize(
    ("late_s", "grace", "printed", "logged"),
    [(9, "0", "sent\n", ""), (11, "0", "", "may have sent"), (0, "1h", "", "paused grants")],
)
def test_a_tick_is_sent_promptly_or_reported(
    tmp_path: Path, late_s: int, grace: str, printed: str, logged: str
) -> None:
    write_modules(tmp_path, tasks=WITH_BEAT.replace("HOLD_S = 30", "HOLD_S = 1"))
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
    write_modules(tmp_path, tasks=WITH_BEAT)
    command = [sys.executable, "-c", SLOW_TICK]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert done.stdout == f"{24 * 3600 - 12}\n", done.stderr
    assert "report is skipped: an outage" in done.stderr


@pytest.mark.parametrize("date", ["2030-03-30", "2030-10-26"], ids=["spring", "autumn"])
def test_no_tick_is_skipped_when_the_clocks_change(tmp_path: Path, date: str) -> None:
    write_modules(tmp_path, tasks=WITH_BEAT.replace("HOLD_S = 30", "HOLD_S = 0"))
    command = [sys.executable, "-c", CLOCK_CHANGE, date]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("03:00\n" * 3, "")


def test_one_scheduler_runs(tmp_path: Path, variables: dict[str, str]) -> None:
    write_modules(tmp_path, tasks=snippet("celery"), celeryconfig=SCHEDULE)
    supervisor = f"while :; do {snippet('celery', 'sh', -1)} sleep 0.2; done"
    variables["CELERY_CONFIG_MODULE"] = "celeryconfig"
    check_pair(["sh", "-c", supervisor], tmp_path, cwd=tmp_path, variables=variables)


def test_a_standby_can_use_django_celery_beat(tmp_path, variables):
    write_modules(tmp_path, tasks=blocks("celery")[0], settings=DJANGO_SETTINGS)
    variables |= {"DJANGO_SETTINGS_MODULE": "settings", "PYTHONPATH": str(tmp_path)}
    store = ["django-admin", "shell", "-c", STORE_A_SCHEDULE]
    subprocess.run(store, cwd=tmp_path, env=variables, check=True, timeout=PATIENCE_S)
    (option,) = re.findall(r"`(--scheduler django\S+)`", page_text("celery"))
    line = edited(blocks("celery", "sh")[-1], ("--scheduler .*", f"{option} --loglevel info"))
    with ServerThread() as server:
        variables["TICKETING_URL"] = server.url
        with Instance(["sh", "-c", line], tmp_path, variables, tmp_path / "beat.out") as beat:
            beat.wait_for("Sending due task stored")
            assert server.counters().tickets == 1
