"""Follows the gocron page in a fresh clone, and runs its program through the ticks scenario."""

import signal
import time
from pathlib import Path

import pytest
import ticketing.sync
from builds import Builds, shell
from diffs import apply_diff
from pair import PATIENCE_S, Instance
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerProcess
from ticks import Schedule, check_ticks

from tools.builds.environments import ROOT
from tools.testing.code_blocks import code_blocks

PAGE = ROOT / "clients/go/gocronlock/README.md"
RECORDED_JOB = Path(__file__).with_name("recorded_invoices.go").read_text()
SCHEDULE = Schedule(period_s=10, hold_s=5, lease_s=30)
"""The page's own durations, unscaled."""


def blocks(language: str) -> list[str]:
    return code_blocks(PAGE.read_text(), language)


def build(builds: Builds, folder: Path, kind: str, job: str) -> Path:
    """Follow the page, with `job` as invoices.go, and return the program."""
    program = blocks("go")[0]
    if kind == "elector":
        program = apply_diff(PAGE.read_text(), program)
    install, *rest = blocks("sh")

    with builds.lock("billing"):
        shell("go", install, builds.clone())
        project = builds.clone().with_name("billing").rename(folder)
    (project / "main.go").write_text(program)
    (project / "invoices.go").write_text(job)
    script = "".join(rest).replace("go run .", "go build .")  # `go run` doesn't pass SIGTERM on.
    shell("go", script, project)
    return project / "billing"


def test_the_pages_application_skips_a_tick_that_it_missed(builds: Builds, tmp_path: Path) -> None:
    program = build(builds, tmp_path / "app", "locker", blocks("go")[1])
    with ServerProcess() as server:
        app = Instance([str(program)], tmp_path, {"TICKETING_URL": server.url}, tmp_path / "out")
        with app:
            app.wait_for("sending invoices")
            app.process.send_signal(signal.SIGSTOP)
            before = len(app.output.read_text())
            # The pause ends when another instance's hold of the missed tick would be over.
            period_s = SCHEDULE.period_s
            time.sleep(period_s - time.time() % period_s + SCHEDULE.hold_s + 0.5)
            app.process.send_signal(signal.SIGCONT)
            output = app.wait_for("sending invoices", before)
            assert "late" in output.partition("sending invoices")[0], output
            app.process.terminate()
            assert app.process.wait(PATIENCE_S) == 0, app.output.read_text()


@pytest.mark.starts_early
@pytest.mark.parametrize("kind", ["locker", "elector"])
def test_a_job_runs_once_per_tick(builds: Builds, kind: str, tmp_path: Path) -> None:
    program = build(builds, tmp_path / "app", kind, RECORDED_JOB)
    (folder := tmp_path / "trial").mkdir()
    assert "unreleased" not in "".join(check_ticks([str(program)], folder, SCHEDULE))


@pytest.mark.parametrize("kind", ["locker", "elector"])
def test_the_pages_test_needs_no_server(builds: Builds, kind: str, tmp_path: Path, capfd) -> None:
    _, job, test = blocks("go")
    project = build(builds, tmp_path / "app", kind, job).parent
    (project / "main_test.go").write_text(test)
    shell("go", "go test", project, TICKETING_URL=f"ticketing+unix://{tmp_path}/nothing")
    assert "sending invoices with token 1800000000000000001\n" in capfd.readouterr().out


@pytest.mark.parametrize(("kind", "name"), [("locker", "invoices"), ("elector", "leader")])
def test_a_long_job_keeps_its_key(builds: Builds, kind: str, name: str, tmp_path: Path) -> None:
    """The job outlasts its lease, several ticks, and then the time that Shutdown waits."""
    program = build(builds, tmp_path / "app", kind, RECORDED_JOB)
    (log := tmp_path / "log").touch()
    (gate := tmp_path / "gate").touch()
    variables = {"JOB_LOG": str(log), "JOB_GATE": str(gate), "CLOCK_OFFSET_MS": "0"}
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        variables["TICKETING_URL"] = server.url
        with Instance([str(program)], tmp_path, variables, tmp_path / "out") as app:
            eventually(log.read_text, "the job starts", PATIENCE_S)
            with pytest.raises(TimeoutError):
                client.acquire(f"billing/{name}", wait_timeout=SCHEDULE.lease_s + 1)
            app.process.terminate()
            assert app.process.wait(PATIENCE_S) == 1, app.output.read_text()
        assert client.inspect(f"billing/{name}").holder_count == 1
    assert log.read_text().count("start") == 1
