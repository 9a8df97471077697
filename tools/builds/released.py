"""Exports the released commits into `.nox/released`, so that checks can compare with them."""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path

from tools.builds.environments import ROOT, WORK

COMMITS = (
    "cab426a",
    "e7edcf54",
    "31feb5d3",
    "0985f19c",
    "e37a5199",
    "40144d1b",
    "62287ab7",
    "6e442c07",
    "ff24fa34",
    "967af443",
    "5786e1ec",
    "58a0f58f",
    "96aa00e4",
)
"""The released commits, oldest first."""
BUILT = (*COMMITS[:2], COMMITS[-1])
"""The releases whose clients are built, and whose APIs are compared with today's.

They are the only one of protocol 4, the first of protocol 5, and the newest, whose API contains
those of the releases before it.
"""
REUSING = ("5786e1ec", "58a0f58f", "96aa00e4")
"""The releases that changed no stored format, and use the fixtures and programs of an earlier one.

96aa00e4 added a call to Java's client, which alone has a program for it.
"""
RECORDED = tuple(commit for commit in COMMITS if commit not in REUSING)
"""The releases that have fixtures and programs of their own."""


def recorded_as(commit: str) -> str:
    """Return the release whose fixtures and programs stand for this one."""
    return [it for it in COMMITS[: COMMITS.index(commit) + 1] if it in RECORDED][-1]


def folder_of(commit: str) -> Path:
    """Return where a commit's files are once it has been exported."""
    return WORK / "released" / commit


def export(commit: str) -> Path:
    """Return the folder with a commit's files, after creating it if necessary."""
    folder = folder_of(commit)
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True)
        if archive.returncode:
            raise SystemExit(f"this clone lacks the released commit {commit}; fetch its history")
        with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
            files = Path(scratch, "files")
            files.mkdir()
            subprocess.run(["tar", "-x", "-C", files], input=archive.stdout, check=True)
            try:
                files.rename(folder)
            except OSError:
                if not folder.exists():  # Otherwise another check exported it first.
                    raise
    return folder


if __name__ == "__main__":
    for released in COMMITS:
        export(released)
