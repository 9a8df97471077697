"""Runs the recipe for Rails and Sidekiq on the real frameworks, with a Redis of its own."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import databases
import pytest
import ticketing.sync
from pair import PATIENCE_S, check_pair, toolchain
from ticketing_conformance import polling
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess, free_ports

from tools.builds.environments import ROOT
from tools.testing.code_blocks import code_blocks

APPLICATION = ROOT / "integrations/sidekiq"
PAGE = (ROOT / "docs/frameworks/sidekiq.md").read_text()
GEMS, INITIALIZER, JOB, MODEL, DEBIT_JOB, TEST_HELPER = code_blocks(PAGE, "ruby")
SIDEKIQ = ["bundle", "exec", "sidekiq", "--concurrency", "3"]
((INLINE_SINCE, INLINE_BEFORE, INLINE),) = re.findall(
    r"Before Sidekiq ([\d.]+), write `(.*?)` in place of `(.*?)`", PAGE
)
DEFAULT_LEASE_S = 30
type Process = subprocess.Popen[bytes]
eventually = partial(polling.eventually, wait_s=PATIENCE_S, every_s=0.2)
"""Rails is slow to start, and some conditions start a process."""


@contextmanager
def running(command: Sequence[str], variables: Mapping[str, str]) -> Iterator[Process]:
    with subprocess.Popen(command, env={**clean_environment(), **variables}) as process:
        try:
            yield process
        finally:
            process.kill()


def ask_redis(url: str, *words: str) -> str:
    command = ["redis-cli", "-u", url, *words]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


def call(code: str, variables: Mapping[str, str]) -> subprocess.CompletedProcess[str]:
    """Run code in the application but outside Sidekiq, as the Rails console does."""
    command = ["ruby", "-r", "./config/environment", "-e", code]
    given = {**clean_environment(), **variables}
    return subprocess.run(
        command, env=given, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )


def inline_mode() -> str:
    """Return the page's line that makes the installed Sidekiq run jobs inline."""
    ask = ["ruby", "-r", "sidekiq/version", "-e", "print Sidekiq::VERSION"]
    installed = subprocess.check_output(ask, text=True, timeout=PATIENCE_S)
    is_older = tuple(map(int, installed.split("."))) < tuple(map(int, INLINE_SINCE.split(".")))
    return INLINE_BEFORE if is_older else INLINE


def helper_of_tests() -> str:
    assert INLINE in TEST_HELPER
    return TEST_HELPER.replace(INLINE, inline_mode())


@pytest.fixture
def variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, str]]:
    """Install the application, enter its folder, start Redis, and return the variables it needs."""
    ruby = toolchain("ruby")
    has_rails = subprocess.run(["ruby", "-e", "gem 'railties'; gem 'activejob'"], check=False)
    if has_rails.returncode or not (shutil.which("sidekiq") and shutil.which("redis-server")):
        pytest.skip("Rails, Sidekiq or Redis is missing; ./nox -s toolchains installs them")
    monkeypatch.chdir(shutil.copytree(APPLICATION, tmp_path / "application"))
    rails = 'gem "railties", require: false\ngem "activejob", require: false\n'
    (tmp_path / "ticketing").symlink_to(ROOT)
    Path("Gemfile").write_text(rails + GEMS)
    subprocess.run(["bundle", "install", "--local"], check=True)
    (port,) = free_ports(1)
    url = f"redis://127.0.0.1:{port}"
    redis = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", str(tmp_path)]
    with running(redis, {}):
        eventually(lambda: ask_redis(url, "ping") == "PONG", "Redis answers")
        yield {
            **ruby,
            "REDIS_URL": url,
            "RAILS_ENV": "production",
            "SECRET_KEY_BASE": "unused",
        }


def test_the_page_shows_the_application() -> None:
    assert (APPLICATION / "config/initializers/ticketing.rb").read_text() == INITIALIZER
    assert (APPLICATION / "app/jobs/report_job.rb").read_text() == JOB
    (setting,) = re.findall(r"`(config\.active_job.*?)`", PAGE)
    assert setting in (APPLICATION / "config/application.rb").read_text()


def test_rails_writes_a_ticket_and_a_client_as_json(variables: dict[str, str]) -> None:
    code = 'Lock.client.acquire("k") { |ticket| puts [ticket, Lock.client].to_json }'
    with ServerProcess() as server:
        finished = call(code, {**variables, "SCENARIO": "none", "TICKETING_URL": server.url})
    ticket = r'\{"key":"k","keys":\["k"\],"token":"\d+","lease":30.0,"lost":false\}'
    assert re.search(rf'\[{ticket},\{{"closed":false\}}\]', finished.stdout), finished.stderr[:2000]


def test_the_page_is_enough_for_a_new_application(
    variables: dict[str, str], capfd: pytest.CaptureFixture[str]
) -> None:
    Path("app/models/report.rb").write_text(MODEL)
    with ServerProcess() as server:
        variables.update(SCENARIO="none", TICKETING_URL=server.url)
        assert call("ReportJob.perform_async", variables).returncode == 0
        with running(SIDEKIQ, variables):
            eventually(lambda: "building a report" in capfd.readouterr().out, "the job runs")


def test_two_instances(variables: dict[str, str], tmp_path: Path) -> None:
    variables.update(SCENARIO="one at a time")
    check_pair(SIDEKIQ, tmp_path, cwd=Path.cwd(), variables=variables)


def test_three_of_six_jobs_run_at_once(variables: dict[str, str], tmp_path: Path) -> None:
    log, gate = tmp_path / "log", tmp_path / "gate"
    log.touch()
    gate.touch()
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        variables.update(
            SCENARIO="six jobs", TICKETING_URL=server.url, JOB_LOG=str(log), JOB_GATE=str(gate)
        )
        with running(SIDEKIQ, variables), running(SIDEKIQ, variables):
            eventually(lambda: client.inspect("reports").waiter_count == 3, "three jobs wait")
            eventually(lambda: log.read_text().count("\n") == 3, "three jobs run")
            tokens = {int(line.split()[2]) for line in log.read_text().splitlines()}
            assert tokens == {holder.token for holder in client.inspect("reports").holders}
            gate.unlink()
            eventually(lambda: log.read_text().count("end") == 6, "all jobs have run")


def first_retry(variables: Mapping[str, str]) -> dict[str, str]:
    def retries() -> str:
        return ask_redis(variables["REDIS_URL"], "zrange", "retry", "0", "0")

    with running(SIDEKIQ, variables):
        eventually(retries, "the job awaits a retry")
        job: dict[str, str] = json.loads(retries())
    return job


def test_without_a_server_the_job_is_retried(variables: dict[str, str], tmp_path: Path) -> None:
    log = tmp_path / "log"
    nowhere = f"ticketing+unix://{tmp_path}/nothing"
    variables.update(SCENARIO="impatient", TICKETING_URL=nowhere, JOB_LOG=str(log))
    job = first_retry(variables)
    assert job["error_class"] == "Ticketing::TimeoutError"
    assert f"{tmp_path}/nothing" in job["error_message"]
    assert not log.exists()


def test_a_job_that_finds_a_dead_workers_lease_is_retried(
    variables: dict[str, str], tmp_path: Path
) -> None:
    log = tmp_path / "log"
    with ServerProcess() as server:
        with ticketing.sync.connect(server.url, release_on_close=False) as dead:
            dead.acquire("reports", lease=3600).hand_over()
        variables.update(SCENARIO="impatient", TICKETING_URL=server.url, JOB_LOG=str(log))
        assert first_retry(variables)["error_class"] == "Ticketing::TimeoutError"
    assert not log.exists()


@pytest.mark.parametrize("code", ["ReportJob.perform_inline", "ActiveReportJob.perform_now"])
def test_a_direct_call_is_locked(code: str, variables: dict[str, str], tmp_path: Path) -> None:
    log = tmp_path / "log"
    # The inner call must not wait for the key that the outer call holds.
    nested = f"""
        [ReportJob, ActiveReportJob].each do |job|
          job.sidekiq_options ticketing: {{ key: "reports", wait_timeout: 0 }}
        end
        Report.define_singleton_method(:build) do |token:|
          Report.record("start", token)
          {code} if File.readlines(ENV["JOB_LOG"]).one?
        end
        {code}
    """
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        variables.update(TICKETING_URL=server.url, JOB_LOG=str(log))
        with client.acquire("reports"):
            assert "Ticketing::HeldError" in call(nested, variables).stderr
            assert not log.exists()
        finished = call(nested, variables)
        assert finished.returncode == 0, finished.stderr
        outer, inner = log.read_text().splitlines()
        assert outer == inner
        assert client.inspect("reports").holder_count == 0


def test_options_arrive_as_they_were_written(variables: dict[str, str]) -> None:
    # Inline mode passes each job through JSON, as Redis does.
    code = """
        require "active_support/core_ext/numeric/time"
        Sidekiq::Testing.server_middleware { |chain| chain.add TicketingMiddleware }
        Report.define_singleton_method(:build) { |token:| }
        Lock.client.define_singleton_method(:acquire) do |key, **options, &job|
          warn "got #{key} #{options[:lease].to_f} #{options[:wait_timeout].inspect}"
          Timeout.timeout(30) { super(key, **options, &job) }
        end
        { 5.minutes => :forever, 90.5.seconds => 0.5.seconds, 60 => 1 / 0.0 }.each do |lease, wait|
          [ReportJob, ActiveReportJob].each do |job|
            job.sidekiq_options ticketing: { key: :reports, lease: lease, wait_timeout: wait }
          end
          ReportJob.perform_async
          ReportJob.perform_inline
          ActiveReportJob.perform_later
          ActiveReportJob.perform_now
        end
    """
    with ServerProcess() as server:
        finished = call(inline_mode() + code, {**variables, "TICKETING_URL": server.url})
    assert finished.returncode == 0, finished.stderr
    written = ["300.0 :forever", "90.5 0.5", "60.0 :forever"]
    arrived = re.findall(r"^got reports (.*)", finished.stderr, re.MULTILINE)
    assert arrived == [options for options in written for _ in range(4)]


def test_a_shutdown_releases_the_key_after_the_job(
    variables: dict[str, str], tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    log, gate = tmp_path / "log", tmp_path / "gate"
    gate.touch()
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        variables.update(
            SCENARIO="one job", TICKETING_URL=server.url, JOB_LOG=str(log), JOB_GATE=str(gate)
        )
        with running(SIDEKIQ, variables) as sidekiq:
            eventually(log.exists, "the job runs")
            sidekiq.terminate()
            eventually(lambda: "Pausing to allow" in capfd.readouterr().out, "Sidekiq waits")
            assert client.inspect("reports").holder_count == 1
            gate.unlink()
            assert sidekiq.wait(PATIENCE_S) == 0
        assert "end" in log.read_text()
        assert client.inspect("reports").holder_count == 0


def test_a_long_job_keeps_its_key_until_a_shutdown_interrupts_it(
    variables: dict[str, str], tmp_path: Path
) -> None:
    log, gate = tmp_path / "log", tmp_path / "gate"
    gate.touch()
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        variables.update(
            SCENARIO="one job", TICKETING_URL=server.url, JOB_LOG=str(log), JOB_GATE=str(gate)
        )
        # With such a short timeout, an idle thread would take the job from the queue again.
        with running([*SIDEKIQ, "--concurrency", "1", "--timeout", "1"], variables) as sidekiq:
            eventually(log.exists, "the job runs")
            with pytest.raises(TimeoutError):
                client.acquire("reports", wait_timeout=DEFAULT_LEASE_S + 1)
            sidekiq.terminate()
            assert sidekiq.wait(PATIENCE_S) == 0
        assert client.inspect("reports").holder_count == 0
    assert len(log.read_text().splitlines()) == 1
    assert ask_redis(variables["REDIS_URL"], "llen", "queue:default") == "1"


def test_a_job_can_have_a_fixed_lease(variables: dict[str, str]) -> None:
    code = f"""
        fixed = {{ key: "reports", lease: {TIME_SCALE}, auto_extend: false }}
        ReportJob.sidekiq_options ticketing: fixed
        Report.define_singleton_method(:build) {{ |token:| sleep 0.1 until Lock.ticket.lost? }}
        ReportJob.perform_inline
    """
    with ServerProcess() as server:
        assert "LostError" in call(code, {**variables, "TICKETING_URL": server.url}).stderr


def without_servers(variables: Mapping[str, str]) -> dict[str, str]:
    nowhere = f"unix://{Path.cwd()}/nothing"
    urls = {"REDIS_URL": nowhere, "TICKETING_URL": f"ticketing+{nowhere}"}
    return {**variables, **urls, "RAILS_ENV": "test"}


def test_the_applications_tests_need_no_server(variables: dict[str, str]) -> None:
    code = """
        class MailJob < ActiveJob::Base
          sidekiq_options ticketing: { key: "mail" }
          def perform = nil
        end
        Report.define_singleton_method(:build) do |token:|
          MailJob.perform_later
          warn "holding #{Lock.ticket.key} #{Lock.client.inspect("reports").holder_count}"
        end
        ReportJob.perform_async
        ActiveReportJob.perform_later
        Sidekiq::Testing.fake! { ReportJob.perform_async }
        ReportJob.drain
        abort "the ticket was kept" if Lock.ticket
    """
    finished = call(helper_of_tests() + code, without_servers(variables))
    assert finished.returncode == 0, finished.stderr
    assert "sidekiq/testing" not in finished.stderr, "Sidekiq warns of a deprecation"
    assert re.findall(r"holding (.*)", finished.stderr) == ["reports 1"] * 3


@pytest.fixture
def bank(variables: dict[str, str]) -> Iterator[databases.Session]:
    """Add DebitJob to the application, and PostgreSQL with a balance of 100 in account 7."""
    gems = 'gem "activerecord"\ngem "pg"\n'
    if subprocess.run(["ruby", "-e", gems], check=False).returncode:
        pytest.skip("Active Record or pg is missing; ./nox -s toolchains installs them")
    Path("Gemfile").write_text(Path("Gemfile").read_text() + gems)
    Path("app/jobs/debit_job.rb").write_text(DEBIT_JOB)
    for model in ("Account", "Debit"):
        source = f"class {model} < ActiveRecord::Base; end"
        Path(f"app/models/{model.lower()}.rb").write_text(source)
    with (
        databases.running("postgresql") as database,
        closing(database.connect("READ COMMITTED", {})) as session,
    ):
        session.run("CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT, fence BIGINT)")
        session.run("CREATE TABLE debits (order_id BIGINT PRIMARY KEY)")
        session.run("INSERT INTO accounts VALUES (7, 100, 0)")
        variables.update(
            DATABASE_URL="postgresql:///postgres", PGHOST=str(database.folder), PGUSER="postgres"
        )
        yield session


def test_a_repeated_job_debits_once_with_the_fake(
    variables: dict[str, str], bank: databases.Session
) -> None:
    code = "[1, 1, 2].each { |order| DebitJob.perform_async(7, order, 10) }"
    finished = call(helper_of_tests() + code, without_servers(variables))
    assert finished.returncode == 0, finished.stderr
    assert bank.run("SELECT balance FROM accounts").rows == [(80,)]


def test_a_job_sees_a_workers_debit_after_an_earlier_read(
    variables: dict[str, str], bank: databases.Session
) -> None:
    # The executor turns on the query cache, as it does for every request and job.
    code = """
        Rails.application.executor.wrap do
          Account.find_by!(id: 7)
          DebitJob.perform_async(7, 1, 10)
          sleep 0.05 until Debit.uncached { Debit.exists?(1) }
          DebitJob.perform_inline(7, 2, 10)
        end
    """
    with ServerProcess() as server:
        variables.update(SCENARIO="none", TICKETING_URL=server.url)
        with running(SIDEKIQ, variables):
            finished = call(code, variables)
            assert finished.returncode == 0, finished.stderr
    assert bank.run("SELECT balance FROM accounts").rows == [(80,)]
