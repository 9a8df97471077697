"""Follows the gocron page in a fresh clone, and runs its program through the ticks scenario."""

import os
import re
import signal
import subprocess
import time
from pathlib import Path

import pytest
from pair import PATIENCE_S, Instance, toolchain
from ticketing_server.testing import ServerProcess
from ticks import Schedule, check_ticks

from tools.builds.environments import ROOT
from tools.trials.quickstart import fresh_clone

PAGE = ROOT / "clients/go/gocronlock/README.md"
SCHEDULE = Schedule(period_s=10, hold_s=5, lease_s=30)
"""The page's own durations, unscaled."""


def blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", PAGE.read_text(), re.DOTALL)


def build(folder: Path, kind: str, job: str) -> Path:
    """Follow the page, with `job` as invoices.go, and return the program."""
    program = blocks("go")[0]
    if kind == "elector":
        for old, new in re.findall(r"^-(.*\n)((?:\+.*\n)+)", blocks("diff")[0], re.MULTILINE):
            assert old in program
            program = program.replace(old, re.sub(r"(?m)^\+", "", new))
    install, *rest = blocks("sh")
    variables = {**os.environ, **toolchain("go")}
    subprocess.run(["sh", "-ec", install], cwd=fresh_clone(folder), env=variables, check=True)
    project = folder / "billing"
    (project / "main.go").write_text(program)
    (project / "invoices.go").write_text(job)
    script = "".join(rest).replace("go run .", "go build .")  # `go run` doesn't pass SIGTERM on.
    subprocess.run(["sh", "-ec", script], cwd=project, env=variables, check=True)
    return project / "billing"


def wait_for(app: Instance, text: str, start: int = 0) -> str:
    """Wait until the output from `start` onwards has `text`, and return that part of it."""
    give_up = time.monotonic() + PATIENCE_S
    while text not in (output := app.output.read_text()[start:]):
        assert time.monotonic() < give_up, output
        time.sleep(0.1)
    return output


def test_the_page_is_enough_for_a_new_application(tmp_path: Path) -> None:
    program = build(tmp_path / "app", "locker", blocks("go")[1])
    with ServerProcess() as server:
        app = Instance([str(program)], tmp_path, {"TICKETING_URL": server.url}, tmp_path / "out")
        try:
            wait_for(app, "sending invoices")
            app.process.terminate()
            assert app.process.wait(PATIENCE_S) == 0, app.output.read_text()
        finally:
            app.kill()


def test_a_paused_instance_skips_the_tick_that_it_missed(tmp_path: Path) -> None:
    program = build(tmp_path / "app", "locker", blocks("go")[1])
    with ServerProcess() as server:
        app = Instance([str(program)], tmp_path, {"TICKETING_URL": server.url}, tmp_path / "out")
        try:
            wait_for(app, "sending invoices")
            app.process.send_signal(signal.SIGSTOP)
            before = len(app.output.read_text())
            # The pause ends when another instance's hold of the missed tick would be over.
            period_s = SCHEDULE.period_s
            time.sleep(period_s - time.time() % period_s + SCHEDULE.hold_s + 0.5)
            app.process.send_signal(signal.SIGCONT)
            output = wait_for(app, "sending invoices", before)
            assert "late" in output.partition("sending invoices")[0], output
        finally:
            app.kill()


@pytest.mark.parametrize("kind", ["locker", "elector"])
def test_a_job_runs_once_per_tick(kind: str, tmp_path: Path) -> None:
    job = Path(__file__).with_name("recorded_invoices.go").read_text()
    program = build(tmp_path / "app", kind, job)
    (folder := tmp_path / "trial").mkdir()
    check_ticks([str(program)], folder, SCHEDULE)
