"""Tests the command that changes the repository's owner, on a copy of the working tree."""

import re
import subprocess
from pathlib import Path

import pytest

from tools.builds.environments import ROOT
from tools.builds.versions import lacks
from tools.release import owner
from tools.release.source import snapshot_to


def git(folder: Path, *words: str) -> str:
    return subprocess.run(
        ["git", *words], cwd=folder, capture_output=True, text=True, check=False
    ).stdout


@pytest.mark.slow
@pytest.mark.skipif(bool(lacks("go")), reason=lacks("go"))
def test_one_command_changes_the_owner_everywhere(tmp_path: Path) -> None:
    snapshot_to(tmp_path)
    old = owner.current()
    assert "clients/go/go.mod" in owner.set_owner("Another-Owner", tmp_path)
    assert owner.current(tmp_path) == "Another-Owner"
    # A real owner's name may be a common word, so only our placeholder must vanish altogether.
    assert git(tmp_path, "grep", "-nw", "ticketing[-]project") == ""
    # One of our Go dependencies has this owner, and must keep it.
    owner.set_owner("google", tmp_path)
    owner.set_owner(old, tmp_path)
    assert git(tmp_path, "diff") == ""


def test_every_address_has_the_same_owner() -> None:
    def owners(pattern: str) -> set[str]:
        found = git(ROOT, "grep", "-ohIE", pattern, "--", ":!*/tests/*")
        return set(re.findall(pattern, found))

    assert owners(r"github\.com/([A-Za-z0-9-]+)/ticketing") == {owner.current()}
    assert owners(r"<groupId>io\.github\.([A-Za-z0-9-]+)<") == {owner.current().lower()}
    assert owners(r"ghcr\.io/([A-Za-z0-9-]+)/ticketing") <= {owner.current().lower()}


@pytest.mark.parametrize(("old", "new"), [("one", "Two-B"), ("Two-B", "one"), ("two-b", "Two-B")])
def test_only_addresses_on_github_keep_the_capitals(old: str, new: str) -> None:
    def addresses(name: str) -> bytes:
        lower = name.lower()
        return (
            f"https://github.com/{name}/ticketing.git GOPRIVATE=github.com/{name}"
            f" ghcr.io/{lower}/ticketingd io.github.{lower} io/github/{lower} {lower}.github.io"
            f" github.com/{old}/theirs"
        ).encode()

    assert owner.renamed(addresses(old), old, new) == addresses(new)


def test_without_go_no_file_is_changed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owner, "lacks", lambda program: f"{program} is not installed")
    with pytest.raises(SystemExit, match="go is not installed"):
        owner.set_owner("one", tmp_path)


@pytest.mark.parametrize("name", ["", "a_b", "a/b", "-a", "a-", "a b", "a\n", "a" * 40])
def test_a_name_that_github_would_refuse_is_refused(name: str, tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match="GitHub user"):
        owner.set_owner(name, tmp_path)
