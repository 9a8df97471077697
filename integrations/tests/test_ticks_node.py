"""Follows the pages for node-cron and NestJS in empty folders, and runs the scenario on each."""

import os
import re
import shlex
import signal
import subprocess
import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from builds import Builds, shell
from node_apps import SCHEDULE, allow_overlaps, follow, install_client
from pair import PATIENCE_S, Instance, toolchain
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.testing import ServerProcess
from ticks import Schedule, check_ticks, faults_in

TYPED = """\
import cron from "node-cron";
import { createClient, JobCoordinator } from "ticketing-client";

const jobs = new JobCoordinator(createClient(), { holdMs: 1 });
cron.schedule("* * * * *", (context) => jobs.ticketOf(context), { runCoordinator: jobs });
"""
# Takes node-cron's longest delay. The arguments are the delay and the lease.
DELAYED = """\
import cron from "node-cron";
import { connect, JobCoordinator } from "ticketing-client";

Math.random = () => 0.999;
const [maxRandomDelay, distributedLease] = process.argv.slice(2).map(Number);
const jobs = new JobCoordinator(await connect(), { holdMs: maxRandomDelay / 4 });
const options = { name: `${process.pid}`, distributed: true, runCoordinator: jobs };
const job = (context) => {
  try {
    console.log(`lost: ${jobs.ticketOf(context).isLost}`);
  } catch (error) {
    console.log(error.message);
  }
  process.exit();
};
cron.schedule("* * * * * *", job, { ...options, maxRandomDelay, distributedLease });
"""


@pytest.fixture
def project(builds: Builds, tmp_path: Path) -> Path:
    return install_client(builds, tmp_path)


def check(command: list[str], project: Path, schedule: Schedule) -> None:
    (folder := project.with_name("trial")).mkdir()
    outputs = check_ticks(command, folder, schedule, cwd=project, variables=toolchain("javascript"))
    assert re.search(r"skipped report\S*: no server answered in 1000 ms", "".join(outputs))
    assert re.search(r"building the report with token \d+", "".join(outputs))


def check_late_tick(command: list[str], project: Path) -> None:
    """Pause one of two instances until the other has run a tick and given up its key."""
    (log := project / "late.log").touch()
    with ServerProcess() as server, ExitStack() as stack:
        files = {"JOB_LOG": str(log), "JOB_GATE": str(project / "no-gate")}
        variables = {**toolchain("javascript"), **files, "TICKETING_URL": server.url}

        def start(name: str) -> Instance:
            return stack.enter_context(
                Instance(command, project, variables, project / f"{name}.out")
            )

        def runs() -> int:
            return log.read_text().count("end ")

        late = start("late")
        eventually(runs, "the first run", PATIENCE_S)
        time.sleep(SCHEDULE.hold_s + 1)
        late.process.send_signal(signal.SIGSTOP)
        before = runs()
        punctual = start("punctual")
        eventually(lambda: runs() > before, "the other instance's run", PATIENCE_S)
        time.sleep(SCHEDULE.hold_s + 1)
        punctual.kill()
        before = runs()
        late.process.send_signal(signal.SIGCONT)
        eventually(lambda: runs() > before, "the paused instance's next run", PATIENCE_S)
    assert not list(faults_in(log.read_text().splitlines(), SCHEDULE))
    assert re.search(r"skipped report: .* ms late", late.output.read_text())


def check_random_delay(project: Path) -> None:
    """Show that the page's sum is a long enough lease, and that the error gives the same advice."""
    (project / "delayed.mjs").write_text(DELAYED, "utf-8")
    delay_ms, job_ms = 4000 * TIME_SCALE, 2000 * TIME_SCALE
    advice = "add maxRandomDelay to distributedLease"
    with ServerProcess() as server:
        for lease_ms, expected in ((job_ms, advice), (job_ms + delay_ms, "lost: false")):
            printed = subprocess.check_output(
                ["node", "delayed.mjs", str(delay_ms), str(lease_ms)],
                cwd=project,
                env={**os.environ, **toolchain("javascript"), "TICKETING_URL": server.url},
                text=True,
                timeout=PATIENCE_S,
            )
            assert expected in printed


@pytest.mark.starts_early
def test_nestjs(project: Path) -> None:
    command = follow("nestjs", project)
    check_late_tick(command, project)
    check(command, project, SCHEDULE)


@pytest.mark.starts_early
def test_node_cron(project: Path) -> None:
    check(follow("node-cron", project), project, SCHEDULE)


@pytest.mark.starts_early
def test_node_cron_distributed(builds: Builds, project: Path) -> None:
    command = follow("node-cron", project)
    allow_overlaps(project)
    # Each tick has its own key, so a dead instance's lease excuses no tick.
    check(command, project, replace(SCHEDULE, lease_s=0))
    check_random_delay(project)

    (project / "typed.mts").write_text(TYPED, "utf-8")
    tools = shlex.quote(str(builds.clone() / "clients/js/node_modules"))
    types = f"--typeRoots {tools}/@types --types node --skipLibCheck"
    shell(
        "javascript",
        f"{tools}/.bin/tsc typed.mts --noEmit --strict --module nodenext {types}",
        project,
    )
