"""Tests the command that changes the repository's owner, on a copy of the working tree."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tools.builds.environments import ROOT
from tools.release import owner
from tools.release.source import snapshot_to


def git(folder: Path, *words: str) -> str:
    return subprocess.run(
        ["git", *words], cwd=folder, capture_output=True, text=True, check=False
    ).stdout


@pytest.mark.slow
def test_one_command_changes_the_owner_everywhere(tmp_path: Path) -> None:
    snapshot_to(tmp_path)
    old = owner.current()
    assert "clients/go/go.mod" in owner.set_owner("another-owner", tmp_path)
    assert owner.current(tmp_path) == "another-owner"
    assert git(tmp_path, "grep", "-n", "-w", old) == ""
    # One of our Go dependencies has this owner, and must keep it.
    owner.set_owner("google", tmp_path)
    owner.set_owner(old, tmp_path)
    assert git(tmp_path, "diff") == ""


def test_every_address_has_the_same_owner() -> None:
    ours = r"(github\.com|ghcr\.io)/[A-Za-z0-9-]+/ticketing"
    found = git(ROOT, "grep", "-ohIE", ours, "--", ":!*/tests/*")
    assert set(re.findall(r"/(.+)/", found)) == {owner.current()}


@pytest.mark.parametrize("name", ["", "My-Team", "a/b", "-a", "a-", "a b", "a\n", "a" * 40])
def test_a_name_that_github_or_docker_would_refuse_is_refused(name: str, tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match="GitHub user"):
        owner.set_owner(name, tmp_path)
