"""Tests `clients/test-server.sh`, which starts the server for the tests of seven clients."""

import os
import shlex
import shutil
import subprocess
import sys

import pytest
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server import __version__

from tools.builds.environments import ROOT

PATIENCE_S = 60 * TIME_SCALE


@pytest.fixture
def clone(tmp_path):
    root = tmp_path / "my café"
    (root / "clients").mkdir(parents=True)
    shutil.copy(ROOT / "clients/test-server.sh", root / "clients")
    return root


def launch(clone, argument, command=""):
    return subprocess.run(
        [clone / "clients/test-server.sh", argument],
        env={**os.environ, "TICKETING_TEST_SERVER": command},
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )


def test_the_server_comes_from_the_clones_environment(clone):
    python = clone / ".nox/dev/bin/python"
    python.parent.mkdir(parents=True)
    python.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$@"\n', encoding="utf-8")
    python.chmod(0o755)
    assert __version__ in launch(clone, "--version").stdout


def test_without_an_environment_the_error_names_the_command(clone):
    ended = launch(clone, "--version")
    assert ended.returncode == 1
    assert f"run ./nox -s dev in {clone}" in ended.stderr


def test_another_command_may_have_quoted_words(clone):
    assert launch(clone, "c $d", command="printf '<%s>' 'a b'").stdout == "<a b><c $d>"
