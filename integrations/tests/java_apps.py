"""Builds the applications on the pages in clients/java/frameworks, from nothing but the page."""

import os
import re
import shlex
import subprocess
import tempfile
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from pair import toolchain

from tools.builds.environments import ROOT
from tools.trials.quickstart import fresh_clone

JAVA = ROOT / "clients/java"
# An application starts sooner with these, which matters if several share a core.
QUICK_JVM = {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}


def page_of(adapter: str) -> str:
    return (JAVA / "frameworks" / adapter / "README.md").read_text("utf-8")


def _run(commands: str, folder: Path) -> None:
    variables = {**os.environ, **toolchain("java"), **QUICK_JVM}
    subprocess.run(["bash", "-ec", commands], cwd=folder, env=variables, check=True)


@cache
def _install(commands: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        _run(commands, fresh_clone(Path(folder)))


def build(adapter: str, folder: Path, changes: Mapping[str, str] | None = None) -> list[str]:
    """Follow a page in an empty folder, and return its last command, which starts the application.

    Each key of `changes` must occur once on the page, and is replaced by its value.
    """
    page = page_of(adapter)
    for old, new in (changes or {}).items():
        assert page.count(old) == 1, old
        page = page.replace(old, new)
    files = re.findall(r"ave this as\s`(\S+)`:\n\n```\w+\n(.*?)^```$", page, re.S | re.M)
    for name, text in files:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, "utf-8")
    install, use = re.findall(r"^```sh\n(.*?)^```$", page, re.S | re.M)
    _install(install)
    compile_it, start = use.splitlines()
    _run(compile_it, folder)
    return shlex.split(start)
