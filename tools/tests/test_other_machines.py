"""Guards what lets the tests run with other toolchains, paths and habits than ours."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from ticketing_conformance.adapters.languages import load_languages
from ticketing_conformance.polling import WAIT_S

from tools.builds import environments
from tools.builds.environments import CONSTRAINTS, ENGINE, ROOT, Environment
from tools.builds.versions import MINIMUMS
from tools.checks.levels import parts_of
from tools.checks.runner import SKIPPED_EXIT, Part, Runner
from tools.lint import c_client


def script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def run(*words, cwd=ROOT, **variables):
    environment = {**os.environ, **variables}
    return subprocess.run(
        words, cwd=cwd, env=environment, capture_output=True, text=True, timeout=WAIT_S
    )


@pytest.mark.parametrize(
    ("program", "answer", "reason"),
    [
        ("cargo", "echo cargo 1.75.0", "cargo 1.100 or newer is needed (found 1.75.0)"),
        ("cargo", "echo cargo 1.100.0", ""),
        ("cargo", "exit 1", "cargo 1.100 or newer is needed (`cargo --version` fails)"),
        ("node", "echo v18.20.4", "node 26 or newer is needed (found 18.20.4)"),
        ("go", "echo go version go1.27 linux/amd64", ""),
        ("javac", "echo javac 1.8.0_392 >&2", "javac 25 or newer is needed (found 1.8.0)"),
        ("mvn", r"printf '\033[1mMaven 3.8.7'", "mvn 3.10 or newer is needed (found 3.8.7)"),
    ],
)
def test_a_tool_that_is_too_old_fails_the_check_of_ci(program, answer, reason, tmp_path):
    script(tmp_path / program, answer)
    done = run(sys.executable, "-m", "tools.builds.versions", PATH=str(tmp_path))
    assert (done.returncode, done.stderr.strip()) == (int(bool(reason)), reason)


def test_with_an_old_cargo_the_python_server_waits_for_no_build(tmp_path):
    script(tmp_path / "cargo", "echo cargo 1.75.0")
    program = (
        "from tools.checks.levels import tests\n"
        "for part in tests(): print(part.name, len(part.first), part.missing or 'runs')"
    )
    printed = run(sys.executable, "-c", program, PATH=str(tmp_path)).stdout
    assert "tests/server/with-rust 0 runs" in printed
    assert re.findall(r"(\S+) 0 .*found 1.75", printed) == ["tests/ticketingd", "tests/rust"]


def test_without_a_toolchain_the_skip_says_only_what_to_install(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    ruby = load_languages()["ruby"]
    assert ruby.missing_toolchain() == f"Ruby: ruby is not installed. {ruby.hint}"


def test_only_the_simulator_and_the_search_can_starve_on_a_busy_machine():
    levels = ("tests", "ci", "full")
    parts = [it for level in levels for part in parts_of(level) for it in (part, *part.first)]
    assert {part.name.split("/")[0] for part in parts if part.is_background} == {"sim", "search"}


def test_without_wheels_the_lint_of_c_is_skipped(python, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(environments, "WORK", tmp_path)
    monkeypatch.setattr(sys, "executable", str(python))
    monkeypatch.setenv("FAIL", "--only-binary")
    assert c_client.main() == SKIPPED_EXIT
    assert "no wheels of clang-format" in capsys.readouterr().out


def test_a_skipped_command_gives_its_reason_beside_the_part(tmp_path, capsys):
    commands = [["sh", "-c", f"echo trying; echo no wheels; exit {SKIPPED_EXIT}"], ["echo", "next"]]
    assert Runner(tmp_path, "level").run([Part("lint/c", commands)]) == 0
    assert "skipped a step of lint/c: no wheels\n" in capsys.readouterr().out


def test_the_minimums_are_those_that_the_packages_state():
    programs = {"javascript": "node", "java": "javac", "csharp": "dotnet", "rust": "cargo"}
    for name in (*programs, "go", "ruby"):
        stated = load_languages()[name].runs_on.split()[-1]
        assert f"{MINIMUMS[programs.get(name, name)]}.".startswith(f"{stated}.")
    workspace = tomllib.loads((ENGINE / "Cargo.toml").read_text())["workspace"]
    assert workspace["package"]["rust-version"] == MINIMUMS["cargo"]
    python = (ROOT / ".python-version").read_text().strip()
    assert load_languages()["python"].runs_on == f"Python {python}"
    for package in ("spec", "server", "server/engine", "conformance", "clients/python"):
        manifest = tomllib.loads((ROOT / package / "pyproject.toml").read_text())
        assert manifest["project"]["requires-python"] == f">={python}"


def test_every_python_tool_is_pinned_within_its_range():
    def requirements(path):
        return map(Requirement, re.findall(r"(?m)^\w[^#\n]*", path.read_text()))

    pins = {pin.name: str(pin.specifier).removeprefix("==") for pin in requirements(CONSTRAINTS)}
    assert "://" not in CONSTRAINTS.read_text()
    for listing in ROOT.glob("tools/requirements-*.txt"):
        for tool in requirements(listing):
            pin = pins.get(canonicalize_name(tool.name))
            assert pin, f"run ./nox -s constraints -- -P {tool.name}"
            assert pin in tool.specifier, f"run ./nox -s constraints -- -P {tool.name}"


@pytest.fixture
def python(tmp_path):
    """Stands in for Python, venv and pip. It fails if its arguments contain the variable FAIL."""
    script(
        tmp_path / "python",
        f"""
        case "$*" in *"${{FAIL:-no failure}}"*) exit 1; esac
        [ "$1" = -m ] || exec echo "$0"
        echo "$2" >> '{tmp_path}/calls'
        for folder; do :; done
        if [ "$2" = venv ]; then rm -rf "$folder"; mkdir -p "$folder/bin"; cp "$0" "$folder/bin"; fi
        """,
    )
    return tmp_path / "python"


def take_calls(python):
    calls = python.with_name("calls").read_text().split()
    python.with_name("calls").write_text("")
    return calls


def test_nox_recovers_from_an_interruption_and_from_a_move(python, tmp_path):
    clone = tmp_path / "a clone é"
    builds = ("clients/c/build", "clients/rust/target", "server/engine/target")
    for build in builds:
        (clone / build / "any-layout").mkdir(parents=True)
    shutil.copy(ROOT / "nox", clone)
    assert run(clone / "nox", PYTHON=python, FAIL="pip install").returncode == 1
    assert take_calls(python) == ["venv"]
    assert "the ranges are used" in run(clone / "nox", PYTHON=python, FAIL="--constraint").stderr
    assert take_calls(python) == ["venv", "pip", "nox"]
    run(clone / "nox", PYTHON=python)
    assert take_calls(python) == ["nox"]
    assert all((clone / build).exists() for build in builds)
    moved = clone.rename(tmp_path / "moved")
    run(moved / "nox", PYTHON=python)
    assert take_calls(python) == ["venv", "pip", "nox"]
    assert not any((moved / build).exists() for build in builds)


def test_nox_replaces_an_environment_whose_python_is_too_old(python, tmp_path):
    shutil.copy(ROOT / "nox", tmp_path)
    run(tmp_path / "nox", PYTHON=python)
    take_calls(python)
    script(tmp_path / ".nox/bootstrap/bin/python", "exit 1")
    run(tmp_path / "nox", PYTHON=python)
    assert take_calls(python) == ["venv", "pip", "nox"]


def test_nox_finds_a_python_that_pyenv_hides_in_the_clone(python, tmp_path):
    (clone := tmp_path / "clone").mkdir()
    for name in ("nox", ".python-version"):
        shutil.copy(ROOT / name, clone)
    script(tmp_path / "shims/python3", f'test ! -e .python-version && exec {python} "$@"')
    for name in ("python3.14", "python3.15"):
        script(tmp_path / "shims" / name, "exit 1")
    run(clone / "nox", PATH=f"{tmp_path / 'shims'}:{os.defpath}", PYTHON="")
    assert take_calls(python) == ["venv", "pip", "nox"]


def test_an_environment_recovers_from_a_failed_install_and_from_a_move(
    python, tmp_path, monkeypatch, capsys
):
    def install(work, fail=""):
        monkeypatch.setattr(environments, "WORK", work)
        monkeypatch.setenv("FAIL", fail)
        Environment("dev").install("a tool", ["tool"], [])
        return take_calls(python)

    monkeypatch.setattr(sys, "executable", str(python))
    work = tmp_path / "a clone é"
    with pytest.raises(subprocess.CalledProcessError):
        install(work, fail="install")
    assert install(work, fail="--constraint") == ["venv", "venv", "pip"]
    assert "the ranges are used" in capsys.readouterr().out
    assert install(work) == []
    assert install(work.rename(tmp_path / "moved")) == ["venv", "pip"]
    monkeypatch.setattr(sys, "version", "a newer Python")
    assert install(tmp_path / "moved") == ["venv", "pip"]


@pytest.fixture
def small_clone(tmp_path):
    """Our pytest.ini, with a fast and a slow test in each kind of folder."""
    shutil.copy(ROOT / "pytest.ini", tmp_path)
    for folder in (
        "spec/tests",
        "server/tests",
        "server/tests/programs",
        "clients/python/tests",
        "docs",
    ):
        name = Path(folder.removesuffix("/tests")).name
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / f"test_{name}.py").write_text(
            "import pytest, socket\n"
            f"def test_{name}(tmp_path): socket.socket(socket.AF_UNIX).bind(f'{{tmp_path}}/s')\n"
            "@pytest.mark.slow\ndef test_slow(): pass\n"
        )
    return tmp_path


@pytest.mark.parametrize(
    ("folder", "paths", "expected"),
    [
        (".", [], ["spec", "server", "python"]),
        ("server", [], ["server"]),
        ("clients/python", [], ["python"]),
        (".", ["server/tests/programs"], ["programs", "slow"]),
    ],
)
def test_pytest_runs_the_fast_tests_unless_it_gets_a_path(small_clone, folder, paths, expected):
    (long_folder := small_clone / ("x" * 60)).mkdir()
    # Otherwise it would delete the temporary files of earlier runs, which can take minutes.
    keep_all = f"--override-ini=tmp_path_retention_count={sys.maxsize}"
    words = (sys.executable, "-m", "pytest", "-v", keep_all, *paths)
    done = run(*words, cwd=small_clone / folder, PYTHONPATH=ROOT, TMPDIR=long_folder)
    assert re.findall(r"::test_(\w+) PASSED", done.stdout) == expected, done.stdout + done.stderr


def test_the_fast_tests_have_distinct_module_names():
    spec, client = (ROOT.glob(f"{top}/tests/*.py") for top in ("spec", "clients/python"))
    assert not {path.name for path in spec} & {path.name for path in client}
