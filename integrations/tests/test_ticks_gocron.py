"""Follows the gocron page in a fresh clone, and runs its program through the ticks scenario."""

import re
import signal
import time
from pathlib import Path

import pytest
from builds import Builds, shell
from pair import PATIENCE_S, Instance
from ticketing_server.testing import ServerProcess
from ticks import Schedule, check_ticks

from tools.builds.environments import ROOT

PAGE = ROOT / "clients/go/gocronlock/README.md"
SCHEDULE = Schedule(period_s=10, hold_s=5, lease_s=30)
"""The page's own durations, unscaled."""


def blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", PAGE.read_text(), re.DOTALL)


def build(builds: Builds, folder: Path, kind: str, job: str) -> Path:
    """Follow the page, with `job` as invoices.go, and return the program."""
    program = blocks("go")[0]
    if kind == "elector":
        for old, new in re.findall(r"^-(.*\n)((?:\+.*\n)+)", blocks("diff")[0], re.MULTILINE):
            assert old in program
            program = program.replace(old, re.sub(r"(?m)^\+", "", new))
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
    job = Path(__file__).with_name("recorded_invoices.go").read_text()
    program = build(builds, tmp_path / "app", kind, job)
    (folder := tmp_path / "trial").mkdir()
    check_ticks([str(program)], folder, SCHEDULE)
