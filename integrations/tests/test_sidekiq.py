"""Runs the recipe for Rails and Sidekiq on the real frameworks, with a Redis of its own."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest
import ticketing.sync
from pair import PATIENCE_S, check_pair, toolchain
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess, free_ports

from tools.environments import ROOT

APPLICATION = ROOT / "integrations/sidekiq"
SIDEKIQ = ["sidekiq", "--require", str(APPLICATION), "--concurrency", "3"]


@contextmanager
def running(command: Sequence[str], variables: Mapping[str, str]) -> Iterator[None]:
    with subprocess.Popen(command, env={**clean_environment(), **variables}) as process:
        try:
            yield
        finally:
            process.kill()


def wait_until(what: str, holds: Callable[[], object]) -> None:
    give_up = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < give_up, f"waited {PATIENCE_S:.0f} s until {what}"
        time.sleep(0.1)


def ask_redis(url: str, *words: str) -> str:
    command = ["redis-cli", "-u", url, *words]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


@pytest.fixture
def variables(tmp_path: Path) -> Iterator[dict[str, str]]:
    """Start Redis, and return the variables that the application needs."""
    ruby = toolchain("ruby")
    has_rails = subprocess.run(["ruby", "-e", "gem 'railties'; gem 'activejob'"], check=False)
    if has_rails.returncode or not (shutil.which("sidekiq") and shutil.which("redis-server")):
        pytest.skip("Rails, Sidekiq or Redis is missing; ./nox -s toolchains installs them")
    (port,) = free_ports(1)
    url = f"redis://127.0.0.1:{port}"
    redis = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", str(tmp_path)]
    with running(redis, {}):
        wait_until("Redis answers", lambda: ask_redis(url, "ping") == "PONG")
        yield {
            **ruby,
            "REDIS_URL": url,
            "RUBYLIB": str(ROOT / "clients/ruby/lib"),
            "RAILS_ENV": "production",
            "SECRET_KEY_BASE": "unused",
        }


def test_the_page_shows_the_application() -> None:
    page = (ROOT / "docs/frameworks/sidekiq.md").read_text()
    files = ("config/initializers/ticketing.rb", "app/jobs/report_job.rb")
    shown = re.findall(r"```ruby\n(.*?)```", page, re.DOTALL)
    assert shown == [(APPLICATION / name).read_text() for name in files]


def test_two_instances(variables: dict[str, str], tmp_path: Path) -> None:
    check_pair(SIDEKIQ, tmp_path, variables={**variables, "SCENARIO": "one at a time"})


def test_three_of_six_jobs_run_at_once(variables: dict[str, str], tmp_path: Path) -> None:
    log, gate = tmp_path / "log", tmp_path / "gate"
    log.touch()
    gate.touch()
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        variables.update(
            SCENARIO="six jobs", TICKETING_URL=server.url, JOB_LOG=str(log), JOB_GATE=str(gate)
        )
        with running(SIDEKIQ, variables), running(SIDEKIQ, variables):
            wait_until("three jobs wait", lambda: client.inspect("reports").waiter_count == 3)
            wait_until("three jobs run", lambda: log.read_text().count("\n") == 3)
            tokens = {int(line.split()[2]) for line in log.read_text().splitlines()}
            assert tokens == {holder.token for holder in client.inspect("reports").holders}
            gate.unlink()
            wait_until("all jobs have run", lambda: log.read_text().count("end") == 6)


def test_without_a_server_the_job_is_retried(variables: dict[str, str], tmp_path: Path) -> None:
    log = tmp_path / "log"
    nowhere = f"ticketing+unix://{tmp_path}/nothing"
    variables.update(SCENARIO="impatient", TICKETING_URL=nowhere, JOB_LOG=str(log))

    def retries() -> str:
        return ask_redis(variables["REDIS_URL"], "zrange", "retry", "0", "0")

    with running(SIDEKIQ, variables):
        wait_until("the job awaits a retry", retries)
        job = json.loads(retries())
    assert job["error_class"] == "Ticketing::TimeoutError"
    assert f"{tmp_path}/nothing" in job["error_message"]
    assert not log.exists()
