"""Follows the pages for node-cron and NestJS in empty folders, and runs the scenario on each."""

import os
import re
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from pair import toolchain
from ticks import Schedule, check_ticks

from tools.environments import ROOT
from tools.quickstart import fresh_clone

# The pages' durations, divided by 5.
SCALED = {'"0 * * * * *"': '"*/12 * * * * *"', "20_000": "4_000", "120_000": "24_000"}
SCHEDULE = Schedule(period_s=12, hold_s=4, lease_s=24)
IMPORTS = """\
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
"""
WORK = """
  appendFileSync(`${process.env.JOB_LOG}`, `start ${process.pid} ${Date.now()}\\n`);
  while (existsSync(`${process.env.JOB_GATE}`)) await sleep(20);
  appendFileSync(`${process.env.JOB_LOG}`, `end ${process.pid}\\n`);
"""
TYPED = """\
import cron from "node-cron";
import { createClient, JobCoordinator } from "ticketing-client";

const jobs = new JobCoordinator(createClient(), { holdMs: 1 });
cron.schedule("* * * * *", (context) => jobs.ticketOf(context), { runCoordinator: jobs });
"""
# A block of code belongs in the last file that the paragraph before it names.
_BLOCK = re.compile(r"((?:[^\n]+\n)+)\n```(\w+)\n(.*?)```\n", re.DOTALL)


def shell(script: str, folder: Path) -> None:
    variables = {**os.environ, **toolchain("javascript")}
    subprocess.run(["sh", "-ec", script], cwd=folder, env=variables, check=True)


def follow(page: str, project: Path) -> list[str]:
    """Do what a page says, and return its last command, which starts the application."""
    text = (ROOT / "docs/frameworks" / f"{page}.md").read_text("utf-8")
    for old, new in SCALED.items():
        text, count = re.subn(rf"(?<!\d){re.escape(old)}", new, text)
        assert count == 1, old
    *steps, (_, _, start) = _BLOCK.findall(text)
    for paragraph, language, code in steps:
        if language == "sh":
            shell(code, project)
            continue
        name = re.findall(r"`([\w.]+\.m[jt]s)`", paragraph)[-1]
        is_job = Path(name).stem == "reports"
        written = IMPORTS + code.replace(");\n}", f");{WORK}}}") if is_job else code
        (project / name).write_text(written, "utf-8")
    return shlex.split(start)


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """An empty folder in which the client was installed as its README says."""
    readme = (ROOT / "clients/js/README.md").read_text("utf-8")
    script = _BLOCK.findall(readme.partition("## Install")[2])[0][2]
    shell(script, fresh_clone(tmp_path))
    return tmp_path / "first-lock-js"


def check(command: list[str], project: Path, schedule: Schedule) -> None:
    (folder := project.with_name("trial")).mkdir()
    outputs = check_ticks(command, folder, schedule, cwd=project, variables=toolchain("javascript"))
    assert re.search(r"skipped report\S*: no server answered in 1000 ms", "".join(outputs))
    assert re.search(r"building the report with token \d+", "".join(outputs))


def test_nestjs(project: Path) -> None:
    check(follow("nestjs", project), project, SCHEDULE)


def test_node_cron(project: Path) -> None:
    # Each tick has its own key, so a dead instance's lease excuses no tick.
    check(follow("node-cron", project), project, replace(SCHEDULE, lease_s=0))

    (project / "typed.mts").write_text(TYPED, "utf-8")
    tools = "../ticketing/clients/js/node_modules"
    types = f"--typeRoots {tools}/@types --types node --skipLibCheck"
    shell(f"{tools}/.bin/tsc typed.mts --noEmit --strict --module nodenext {types}", project)
