"""Builds the applications of the pages for node-cron and NestJS, as a reader would."""

import re
import shlex
import shutil
from pathlib import Path

from builds import Builds, shell
from diffs import apply_diff
from ticks import Schedule

from tools.builds.environments import ROOT
from tools.testing.code_blocks import code_blocks, parse_blocks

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


def read_scaled(page: str) -> str:
    text = (ROOT / "docs/frameworks" / f"{page}.md").read_text("utf-8")
    for old, new in SCALED.items():
        text, count = re.subn(rf"(?<!\d){re.escape(old)}", new, text)
        assert count, old
    return text


def follow(page: str, project: Path) -> list[str]:
    """Do what a page says, and return its last command, which starts the application."""
    commands = []
    for block in parse_blocks(read_scaled(page)):
        code = block.code
        if block.language == "sh":
            commands.append(code)
        elif block.language != "diff":
            # The code belongs in the last file that the text above it names.
            name = re.findall(r"`([\w.]+\.m[jt]s)`", block.text_above)[-1]
            is_job = Path(name).stem == "reports"
            written = IMPORTS + code.replace(");\n}", f");{WORK}}}") if is_job else code
            (project / name).write_text(written, "utf-8")
    *steps, start = commands
    shell("javascript", "".join(steps), project)
    return shlex.split(start)


def allow_overlaps(project: Path) -> None:
    """Switch the application for node-cron to the page's variant with `distributed`."""
    file = project / "schedule.mjs"
    file.write_text(apply_diff(read_scaled("node-cron"), file.read_text("utf-8")), "utf-8")


def install_client(builds: Builds, parent: Path) -> Path:
    """Return an empty folder in which the client was installed as its README says."""
    readme = (ROOT / "clients/js/README.md").read_text("utf-8")
    script = code_blocks(readme.partition("## Install")[2])[0]
    builds.once("javascript", lambda _: shell("javascript", script, builds.clone()))
    installed = builds.clone().with_name("first-lock-js")
    return shutil.copytree(installed, parent / installed.name, symlinks=True)
