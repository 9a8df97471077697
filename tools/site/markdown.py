"""Reads and rewrites the parts of a Markdown page: links, headings and sections."""

import os
import posixpath
import re
import subprocess
from collections.abc import Callable

from tools.builds.environments import ROOT
from tools.release.source import REPOSITORY

FENCE = re.compile(r"^(```|~~~).*?^\1", re.MULTILINE | re.DOTALL)
_TARGET = re.compile(r"(?<=\]\()[^)\s]+(?=\))")
_HEADING = re.compile(r"^#{1,6}\s+(.+?)\s*$", re.MULTILINE)
_MARK = re.compile(r'<a id="([^"]+)">')
_OWN_URL = re.compile(rf"{re.escape(REPOSITORY)}/(?:blob|tree)/main/")
"""How a README that a registry shows links to the rest of the repository."""


def repository_files(*patterns: str) -> list[str]:
    """Return the files that git tracks or would add, relative to the root."""
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "--", *patterns]
    listed = subprocess.check_output(command, cwd=ROOT, text=True)
    return [name for name in listed.splitlines() if (ROOT / name).is_file()]


def read(name: str) -> str:
    """Return the text of a file of the repository."""
    return (ROOT / name).read_text("utf-8")


def with_address(text: str) -> str:
    """Fill in the repository's address. For a mirror's site, the variable REPOSITORY_URL has it."""
    address = os.environ.get("REPOSITORY_URL", "").strip().rstrip("/") or REPOSITORY
    # The address ends up in shell commands and in JavaScript strings.
    if not re.fullmatch(r"(https?|ssh|file)://[\w@:%+./~-]+", address):
        raise SystemExit(f"REPOSITORY_URL must be a URL such as {REPOSITORY} (got {address!r})")
    return text.replace(REPOSITORY, address)


def in_prose(text: str, change: Callable[[str], str]) -> str:
    """Apply `change` to everything except the code blocks."""
    parts, end = [], 0
    for block in FENCE.finditer(text):
        parts += [change(text[end : block.start()]), block[0]]
        end = block.end()
    return "".join([*parts, change(text[end:])])


def targets(text: str) -> list[str]:
    """Return the targets of a page's links and images."""
    return _TARGET.findall(FENCE.sub("", text))


def with_targets(text: str, change: Callable[[str], str]) -> str:
    """Apply `change` to the target of each link and image."""
    return in_prose(text, lambda prose: _TARGET.sub(lambda found: change(found[0]), prose))


def resolve(page: str, target: str) -> tuple[str, str] | None:
    """Return the file and anchor that a link on `page` leads to, or None for another site."""
    if own := _OWN_URL.match(target):
        page, target = "", target[own.end() :]
    elif re.match(r"[a-z][a-z0-9+.-]*:", target):
        return None
    name, _, anchor = target.partition("#")
    path = posixpath.normpath(posixpath.join(posixpath.dirname(page), name)) if name else page
    return path, anchor


def slug(heading: str, separator: str = "-") -> str:
    """Return the anchor that GitHub gives a heading."""
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).lower()
    return re.sub(r"[^\w\- ]", "", text).strip().replace(" ", separator)


def anchors(text: str) -> set[str]:
    """Return a page's anchors, both explicit and generated from its headings."""
    prose = FENCE.sub("", text)
    return {*_MARK.findall(prose), *map(slug, _HEADING.findall(prose))}


def section(text: str, title: str) -> str:
    """Return the text below the second-level heading `title`, up to the next such heading."""
    _, heading, rest = text.partition(f"\n## {title}\n")
    if not heading:
        raise LookupError(f"no section '{title}'")
    return rest.partition("\n## ")[0]
