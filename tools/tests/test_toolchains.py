"""Tests how `nox -s toolchains` finds missing tools and reports any it can't install."""

from __future__ import annotations

import os
import subprocess
from dataclasses import replace
from itertools import chain
from pathlib import Path

import pytest
from ticketing_spec import own_tools

from tools.builds import toolchains
from tools.builds.toolchains import TOOLS, Tool, missing, packages_of, run_command

THERE = Tool("shell", "tests", "sh", ("dash",))
ABSENT = Tool("absent", "tests", "no-such-program-at-all", ("absent-one", "absent-two"))


def test_an_installed_tool_is_not_installed_again() -> None:
    assert missing([THERE, ABSENT]) == [ABSENT]
    assert packages_of([ABSENT]) == ["absent-one", "absent-two"]


def test_a_tool_can_be_detected_by_a_file_in_the_clone() -> None:
    assert Tool("page", "tests", "README.md").is_there()
    assert not Tool("page", "tests", "no-such-file-at-all").is_there()


def test_postgresql_is_found_on_the_path_and_then_in_debians_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(toolchains, "POSTGRESQL_VERSIONS", tmp_path / "versions")
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    (tool,) = (tool for tool in TOOLS if tool.name == "PostgreSQL")
    assert not tool.is_there()
    for folder in ("versions/15/bin", "versions/17/bin", "path"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "initdb").touch(0o755)
        assert toolchains.find_program("initdb") == str(tmp_path / folder / "initdb")
        assert tool.is_there()


def test_every_tool_has_packages_or_an_install_command() -> None:
    for tool in (*TOOLS, *chain(*toolchains.LEVEL_TOOLS.values())):
        assert tool.packages or (tool.command and tool.needs), tool.name


def test_without_root_the_sudo_command_is_printed(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setattr("shutil.which", lambda program: f"/usr/bin/{program}")
    assert not toolchains.install_packages(["redis-server"])
    command = "sudo apt-get install -y -q --no-install-recommends redis-server"
    assert command in capsys.readouterr().out


def test_a_command_needs_its_program(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    tool = Tool("thing", "tests", "thing", command=("touch", "made"), needs="touch")
    assert run_command(tool, tmp_path)
    assert (tmp_path / "made").exists()
    lacking = Tool("thing", "tests", "thing", command=("nope",), needs="no-such-program-at-all")
    assert not run_command(lacking, tmp_path)
    assert "no-such-program-at-all, which is missing" in capsys.readouterr().out


def test_a_tool_from_conda_forge_gets_a_launcher(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(toolchains, "FOLDER", tmp_path / "a cache")
    monkeypatch.setattr(toolchains, "PROGRAMS", tmp_path / "bin")
    tool = toolchains.from_conda("Echo", "tests", "say", "echo=1")
    installed = tmp_path / "a cache/conda/say/bin/say"
    installed.parent.mkdir(parents=True)
    assert run_command(replace(tool, command=("ln", "-s", "/bin/echo", str(installed)), needs="ln"))
    assert subprocess.check_output([tmp_path / "bin/say", "two  words"]) == b"two  words\n"


def test_a_tool_of_the_cache_folder_comes_after_those_of_the_system(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PATH", "/usr/bin")
    for _ in range(2):
        own_tools.put_on_path()
        assert os.environ["PATH"] == f"/usr/bin{os.pathsep}{own_tools.PROGRAMS}"
