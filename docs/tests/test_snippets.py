"""Runs or lints the code blocks that no quickstart, recipe, runbook or deployment test covers.

Commands that need systemd, Kubernetes or another machine are only parsed.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
import yaml
from ticketing_server.driver.environment import clean_environment
from ticketing_server.settings.table import SETTINGS
from ticketing_server.testing import ServerProcess

from tools.builds.environments import ROOT
from tools.builds.versions import lacks
from tools.release.version import current
from tools.site.markdown import read, repository_files
from tools.testing.code_blocks import code_blocks
from tools.trials import quickstart

BIN = Path(sys.executable).parent
PAGES = repository_files("*.md", ":!spec")


def blocks(page: str, language: str) -> list[str]:
    return code_blocks(read(page), language)


def shell(script: str, folder: Path, **variables: str) -> str:
    """Run a script with the project's commands on the PATH, and return its output."""
    path = f"{BIN}{os.pathsep}{os.environ['PATH']}"
    environment = {**clean_environment(), "PATH": path, **variables}
    return subprocess.check_output(["bash", "-ec", script], cwd=folder, env=environment, text=True)


@pytest.mark.parametrize(
    "page", [page for page in PAGES if blocks(page, "sh") or blocks(page, "yaml")]
)
def test_commands_and_yaml_are_well_formed(page: str) -> None:
    flags = {setting.flag for setting in SETTINGS} | {"--check", "--print-settings"}
    for block in blocks(page, "sh"):
        script = block.replace("\\\n", "")
        subprocess.run(["bash", "-n"], input=script, text=True, check=True)
        for line in re.findall(r"^ticketing(?:-server|d) (--.*)$", script, re.MULTILINE):
            assert {word for word in shlex.split(line) if word.startswith("--")} <= flags
    for block in blocks(page, "yaml"):
        assert isinstance(yaml.safe_load(block), dict)


def takes_a_lock(start: str, folder: Path, environment: dict[str, str]) -> bool:
    """Start a server with a script, and return whether it grants a lock."""
    lock = f"{shlex.quote(str(BIN))}/ticketing run k -- echo held"
    return quickstart.run([start, lock], folder, environment).endswith("held\n")


@pytest.mark.slow
@pytest.mark.skipif(bool(lacks("cargo")), reason=lacks("cargo"))
def test_the_servers_install_as_their_pages_say(tmp_path: Path) -> None:
    (python,) = blocks("server/README.md", "sh")
    (table,) = blocks("server/engine/README.md", "sh")
    # deploy/machines installs the package and the archive, and runs the container.
    build, _package, command, _python, _container = blocks("docs/install.md", "sh")
    install = f"{command}/usr/local/bin/ticketing --help\n"
    install += blocks("docs/python-server.md", "sh")[0]
    # A folder of the test stands in for those that only root may write to.
    (system := tmp_path / "system").mkdir()
    install = install.replace("/usr/local/bin", str(system)).replace("/opt/", f"{system}/opt-")
    others = "".join(f"{system}/ticketing{name} --help\n" for name in ("", "-admin", "-server"))
    unpack = f"tar -C {system} --strip-components 1 -xf packages/ticketingd/*.tar.gz\n"
    trial = "--data-dir off --restart-grace 0"
    daemon = f"{build}{unpack}{install}{others}{system}/bin/ticketingd {trial}"
    clone = quickstart.fresh_clone(tmp_path)
    environment = quickstart.new_user(tmp_path / "home")
    compiled = f". .venv/bin/activate\n{table}ticketing-server --engine native {trial}"
    for start in (python, compiled, daemon):
        assert takes_a_lock(start, clone, environment)


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("micromamba") is None, reason="micromamba is not installed")
def test_the_command_installs_on_the_python_of_its_page(tmp_path: Path) -> None:
    *_, command, python, _container = blocks("docs/install.md", "sh")
    script = f"{python}{command}/usr/local/bin/ticketing --version"
    script = script.replace("/opt/", f"{tmp_path}/opt-").replace("/usr/local/bin", str(tmp_path))
    assert shell(script, quickstart.fresh_clone(tmp_path)).endswith(f" {current()}\n")
    assert (tmp_path / "opt-ticketing/bin/python").resolve().parts[-3].startswith("opt-python")


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("man") is None, reason="man is not installed")
def test_the_completions_and_the_manual_page_load(tmp_path: Path) -> None:
    (block,) = [one for one in blocks("docs/shell.md", "sh") if "man -l" in one]
    client = shlex.quote(str(ROOT / "clients/python"))
    install = f"python -m venv .venv; .venv/bin/pip install --quiet {client}"
    printed = shell(f"{install}\n{block}complete -p ticketing", tmp_path)
    assert "TICKETING(1)" in printed
    assert printed.endswith(" ticketing\n")


@pytest.mark.slow
def test_the_scripts_of_the_shell_page_run(tmp_path: Path) -> None:
    steps = ("backup", "transfer", "upload", "report", "first_step", "second_step")
    for name in steps:
        (tmp_path / f"{name}.sh").write_text(f"#!/bin/sh\necho {name} >> done\n")
        (tmp_path / f"{name}.sh").chmod(0o755)
    with ServerProcess() as server:
        for block in blocks("docs/shell.md", "sh"):
            if "ticketing " in block:
                script = re.sub(r"(--at-least|--duration) \w+", r"\1 1s", block)
                shell(script, tmp_path, TICKETING_URL=server.url)
    assert tuple((tmp_path / "done").read_text().split()) == steps


def test_the_python_fake_runs() -> None:
    (code,) = [one for one in blocks("clients/python/README.md", "python") if "Fake" in one]
    exec(code, {})


def test_the_test_of_two_workers_passes(tmp_path: Path) -> None:
    (code,) = blocks("docs/library-reference.md", "python")
    (tmp_path / "test_workers.py").write_text(code)
    assert "1 passed" in shell("pytest test_workers.py", tmp_path)


def test_the_c_event_loop_is_cut_from_its_example() -> None:
    """clients/c/tests/sharing_test.cpp runs the example against a server."""
    (loop,) = [one for one in blocks("clients/c/README.md", "c") if "pollfd" in one]
    assert textwrap.indent(loop, 8 * " ") in (ROOT / "clients/c/examples/event_loop.c").read_text()
