"""Gives the applications for NestJS and node-cron a test suite, a long job and other modules."""

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import ticketing.sync
from builds import Builds
from node_apps import SCHEDULE, allow_overlaps, follow, install_client, read_scaled
from pair import PATIENCE_S, Instance, toolchain
from ticketing_server.testing import ServerProcess

# NestJS starts global modules in the order in which it finds them, so the scheduler comes second.
GLOBAL_MODULE = """\
import { Global, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { AppModule } from "./app.module.mjs";

class Root {}
Global()(AppModule);
Module({ imports: [AppModule] })(Root);
await NestFactory.createApplicationContext(Root);
"""
# Starts at midnight in UTC, and prints the tick that the service passes on a day later.
LATE_TICK = """\
import { mock } from "node:test";
import { JobCoordinator } from "ticketing-client";

mock.timers.enable({ apis: ["Date"], now: Date.UTC(2030, 0, 1) });
JobCoordinator.prototype.runTick = (key, tick) => console.log(`due at ${tick.toISOString()}`);
const { NestFactory } = await import("@nestjs/core");
const { AppModule } = await import("./app.module.mjs");
const { ReportsService } = await import("./reports.service.mjs");
const app = await NestFactory.createApplicationContext(AppModule);
mock.timers.tick(86_400_000);
await app.get(ReportsService).report();
"""
LONG_JOB = f"""\
import {{ once }} from "node:events";
import {{ setTimeout as sleep }} from "node:timers/promises";

export async function buildReport(ticket) {{
  console.log("job started");
  await once(ticket.signal, "abort");
  console.log("job aborted");
  await sleep({SCHEDULE.period_s * 1000 + 1000}); // Past the next tick.
  console.log("job ended");
}}
"""
HUNG_JOB = """\
export function buildReport(ticket) {
  ticket.signal.addEventListener("abort", () => console.log("job aborted"));
  return new Promise(() => {});
}
"""


@pytest.fixture
def project(page: str, builds: Builds, tmp_path: Path) -> Path:
    built = builds.once(page, lambda folder: follow(page, install_client(builds, folder)))
    return shutil.copytree(built / "first-lock-js", tmp_path / "app", symlinks=True)


@contextmanager
def running(command: str, project: Path, url: str = "") -> Iterator[Instance]:
    variables = {
        **toolchain("javascript"),
        "JOB_LOG": str(project / "log"),
        "TICKETING_URL": url or f"ticketing+unix://{project}/nothing",
    }
    with Instance(command.split(), project, variables, project / "out") as app:
        yield app


@pytest.mark.parametrize("page", ["nestjs", "node-cron"])
def test_the_pages_test_needs_no_server(page: str, project: Path) -> None:
    (command,) = re.findall(r"`(node --test .*?)`", read_scaled(page))
    with running(command, project) as tests:
        assert tests.process.wait(PATIENCE_S) == 0, tests.output.read_text()
    assert "building the report with token 1800000000000000001\n" in tests.output.read_text()


@pytest.mark.parametrize("page", ["nestjs"])
def test_the_service_may_start_before_the_scheduler(project: Path) -> None:
    (project / "main.mjs").write_text(GLOBAL_MODULE)
    with ServerProcess() as server, running("node main.mjs", project, server.url) as app:
        app.wait_for("building the report")


@pytest.mark.parametrize("page", ["nestjs"])
@pytest.mark.parametrize("zone", ['timeZone: "Asia/Tokyo"', "utcOffset: 540"])
def test_a_tick_is_computed_in_the_jobs_time_zone(project: Path, zone: str) -> None:
    service = project / "reports.service.mjs"
    service.write_text(
        re.sub(r"Cron\(.*?{", f'Cron("0 0 12 * * *", {{{zone},', service.read_text())
    )
    (project / "main.mjs").write_text(LATE_TICK)
    with running("node main.mjs", project) as app:
        assert "due at 2030-01-01T03:00:00.000Z" in app.wait_for("due at .*\n")


@pytest.mark.parametrize("page", ["nestjs", "node-cron"])
def test_a_long_job_is_told_to_stop_and_runs_alone_until_it_does(project: Path) -> None:
    (project / "reports.mjs").write_text(LONG_JOB)
    with ServerProcess() as server, running("node main.mjs", project, server.url) as app:
        steps = re.findall(r"job (\w+ed)", app.wait_for("job ended(?s:.*)TimeoutError"))
    assert steps[:3] == ["started", "aborted", "ended"]


@pytest.mark.parametrize("page", ["nestjs", "node-cron"])
@pytest.mark.parametrize("is_hung", [False, True])
def test_a_shutdown_leaves_only_a_hung_jobs_key(project: Path, is_hung: bool) -> None:
    if is_hung:
        (project / "reports.mjs").write_text(HUNG_JOB)
    with ServerProcess() as server, ticketing.sync.connect(server.url) as client:
        with running("node main.mjs", project, server.url) as app:
            app.wait_for("job aborted" if is_hung else "building the report")
            app.process.terminate()
            app.process.wait(PATIENCE_S)
        assert client.inspect("shop/report").holder_count == int(is_hung)
    assert ("1 unreleased ticket" in app.output.read_text()) == is_hung


@pytest.mark.parametrize("page", ["node-cron"])
def test_long_distributed_jobs_overlap(project: Path) -> None:
    (project / "reports.mjs").write_text(LONG_JOB)
    allow_overlaps(project)
    with ServerProcess() as server, running("node main.mjs", project, server.url) as app:
        app.wait_for("job started\njob started")
