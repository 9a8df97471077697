"""Builds the applications on the pages in clients/java/frameworks, from nothing but the page."""

import re
import shlex
import zlib
from collections.abc import Mapping
from pathlib import Path

from builds import Builds, shell

from tools.builds.environments import ROOT
from tools.testing.code_blocks import code_blocks, parse_blocks

JAVA = ROOT / "clients/java"
# An application starts sooner with these, which matters if several share a core.
QUICK_JVM = {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}


def page_of(adapter: str) -> str:
    return (JAVA / "frameworks" / adapter / "README.md").read_text("utf-8")


def maven(builds: Builds, commands: str, folder: Path) -> None:
    """Run Maven for one worker at a time, because all of them write to its local repository."""
    with builds.lock("maven"):
        shell("java", commands, folder, **QUICK_JVM)


def section_of(adapter: str, heading: str) -> str:
    """Return the first section whose heading begins with this text."""
    return page_of(adapter).split(f"\n## {heading}")[1].split("\n## ")[0]


def changed(text: str, changes: Mapping[str, str]) -> str:
    """Replace each key of `changes`, which must occur once, by its value."""
    for old, new in changes.items():
        assert text.count(old) == 1, old
        text = text.replace(old, new)
    return text


def save_files(section: str, folder: Path) -> None:
    """Write the files that a section tells its reader to save."""
    for block in parse_blocks(section):
        if named := re.search(r"[Ss]ave this as\s`(\S+)`:\n\n\Z", block.text_above):
            file = folder / named[1]
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(block.code, "utf-8")


def build(
    builds: Builds, adapter: str, folder: Path, changes: Mapping[str, str] | None = None
) -> list[str]:
    """Follow a page's first section, and return its last command, which starts the application."""
    section = changed(section_of(adapter, "First"), changes or {})
    save_files(section, folder)
    install, use = code_blocks(section, "sh")
    # Pages with the same commands share one installation.
    name = f"java-{zlib.crc32(install.encode())}"
    builds.once(name, lambda _: maven(builds, install, builds.clone()))
    compile_it, start = use.splitlines()
    maven(builds, compile_it, folder)
    return shlex.split(start)
