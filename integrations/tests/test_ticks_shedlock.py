"""Runs the ShedLock applications of two pages through the scenario, with the pages' durations."""

import re
from pathlib import Path

import pytest
from builds import Builds
from java_apps import QUICK_JVM, build
from pair import toolchain
from ticks import Schedule, check_ticks

PAGES_JOB = 'IO.println("report with token " + TicketingLockProvider.currentTicket().token());'
RECORDED_JOB = """
try (var log = new java.io.FileOutputStream(System.getenv("JOB_LOG"), true)) {
    long pid = ProcessHandle.current().pid();
    log.write(("start " + pid + " " + System.currentTimeMillis() + "\\n").getBytes());
    while (new java.io.File(System.getenv("JOB_GATE")).exists()) {
        Thread.sleep(20);
    }
    log.write(("end " + pid + "\\n").getBytes());
} catch (java.io.IOException | InterruptedException e) {
    throw new IllegalStateException(e);
}
"""


@pytest.mark.starts_early
@pytest.mark.parametrize("adapter", ["spring-boot", "shedlock"])
def test_each_tick_runs_once(builds: Builds, adapter: str, tmp_path: Path) -> None:
    application = tmp_path / "application"
    command = build(builds, adapter, application, {PAGES_JOB: PAGES_JOB + RECORDED_JOB})
    schedule = Schedule(period_s=10, hold_s=5, lease_s=20)
    variables = {**toolchain("java"), **QUICK_JVM}
    output = "".join(check_ticks(command, tmp_path, schedule, cwd=application, variables=variables))
    assert re.search(r"report with token \d+", output)
    assert "could not acquire report" in output
    assert "no key prefix" not in output
    assert "unreleased" not in output
