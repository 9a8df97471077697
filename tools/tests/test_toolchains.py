"""Tests how `nox -s toolchains` finds missing tools and reports any it can't install."""

import os
import shutil
import subprocess
from dataclasses import replace
from itertools import chain
from pathlib import Path

import pytest
from ticketing_conformance.adapters.languages import load_languages
from ticketing_spec import own_tools

from tools.builds import toolchains
from tools.builds.toolchains import TOOLS, Tool, missing, packages_of, run_command
from tools.builds.versions import lacks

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
    for folder in ("versions/9.6/bin", "versions/15/bin", "versions/17/bin", "path"):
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


@pytest.fixture
def system(tmp_path, monkeypatch):
    """A folder that comes first on the PATH. The cache of tools is empty, and comes last."""
    (folder := tmp_path / "system").mkdir()
    monkeypatch.setattr(toolchains, "FOLDER", tmp_path / "cache")
    monkeypatch.setattr(toolchains, "PROGRAMS", tmp_path / "bin")
    monkeypatch.setenv("PATH", f"{folder}:{os.defpath}:{tmp_path / 'bin'}")
    return folder


def script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def test_a_launcher_without_its_program_counts_as_missing(system, tmp_path):
    tool = replace(
        toolchains.from_conda("A", "tests", "ours", "a"), command=("true",), needs="true"
    )
    assert not run_command(tool)
    script(program := tmp_path / "cache/conda/ours/bin/ours", "")
    assert run_command(tool)
    assert tool.is_there()
    program.unlink()
    assert not tool.is_there()


def test_our_own_build_can_be_demanded_beside_that_of_the_system(system, tmp_path):
    script(system / "ours", "")
    script(tmp_path / "cache/conda/ours/bin/ours", "")
    tool = replace(
        toolchains.from_conda("A", "tests", "ours", "a"), command=("true",), needs="true"
    )
    assert toolchains.main([tool]) == 0
    assert not (tmp_path / "bin/ours").exists()
    assert toolchains.main([tool], own=["ours"]) == 0
    assert (tmp_path / "bin/ours").exists()


def test_a_toolchain_that_is_missing_or_old_is_named_and_not_installed(system, capsys):
    script(system / "cmake", "echo cmake version 3.25.1")
    lacks.cache_clear()
    try:
        assert toolchains.main([], toolchains=["cmake", "no-such-compiler"]) == 1
    finally:
        lacks.cache_clear()
    printed = capsys.readouterr().out
    assert "yourself: cmake 4.4 or newer is needed (found 3.25.1)" in printed
    assert "yourself: no-such-compiler is not installed" in printed
    assert not {tool.probe for tool in TOOLS} & {*toolchains.NOT_INSTALLED, "gcc", "g++"}


@pytest.mark.skipif(not shutil.which("dpkg-deb"), reason="dpkg-deb is missing")
@pytest.mark.parametrize("holder", ["own", "server"], ids=["Debian 13", "Debian 12"])
def test_a_program_is_unpacked_from_its_own_package_if_there_is_one(holder, system, tmp_path):
    (archive := tmp_path / "archive").mkdir()
    for name in {holder, "server"}:
        script(tmp_path / name / "usr/bin" / ("ours" if name == holder else "other"), "echo runs")
        (tmp_path / name / "DEBIAN").mkdir(0o755)
        fields = f"Package: {name}\nVersion: 1\nArchitecture: all\nMaintainer: a\nDescription: a\n"
        (tmp_path / name / "DEBIAN/control").write_text(fields)
        subprocess.run(["dpkg-deb", "-b", tmp_path / name, archive / f"{name}.deb"], check=True)
    script(system / "apt-get", f'cp "{archive}/$2.deb" .')
    assert run_command(toolchains.unpacked("tests", "ours", "own server"))
    assert subprocess.check_output(["ours"]) == b"runs\n"


@pytest.mark.skipif(bool(lacks("ruby")), reason=lacks("ruby"))
@pytest.mark.parametrize(
    ("number", "is_new"), [("3.0.7", False), ("3.1.0", True), ("10.0.0", True)]
)
def test_rubys_version_is_compared_as_numbers(number, is_new, tmp_path, monkeypatch):
    pretend = f"Object.send(:remove_const, :RUBY_VERSION)\nRUBY_VERSION = '{number}'"
    (tmp_path / "pretend.rb").write_text(pretend)
    monkeypatch.setenv("RUBYOPT", f"-r{tmp_path}/pretend.rb")
    assert (load_languages()["ruby"].missing_toolchain() == "") == is_new


def test_a_tool_of_the_cache_folder_comes_after_those_of_the_system(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PATH", "/usr/bin")
    for _ in range(2):
        own_tools.put_on_path()
        assert os.environ["PATH"] == f"/usr/bin{os.pathsep}{own_tools.PROGRAMS}"
