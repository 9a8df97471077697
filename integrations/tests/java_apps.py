"""Builds the applications on the pages in clients/java/frameworks, from nothing but the page."""

import re
import shlex
import zlib
from collections.abc import Mapping
from pathlib import Path

from builds import Builds, shell

from tools.builds.environments import ROOT

JAVA = ROOT / "clients/java"
# An application starts sooner with these, which matters if several share a core.
QUICK_JVM = {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}


def page_of(adapter: str) -> str:
    return (JAVA / "frameworks" / adapter / "README.md").read_text("utf-8")


def maven(builds: Builds, commands: str, folder: Path) -> None:
    """Run Maven for one worker at a time, because all of them write to its local repository."""
    with builds.lock("maven"):
        shell("java", commands, folder, **QUICK_JVM)


def build(
    builds: Builds, adapter: str, folder: Path, changes: Mapping[str, str] | None = None
) -> list[str]:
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
    # Pages with the same commands share one installation.
    name = f"java-{zlib.crc32(install.encode())}"
    builds.once(name, lambda _: maven(builds, install, builds.clone()))
    compile_it, start = use.splitlines()
    maven(builds, compile_it, folder)
    return shlex.split(start)
