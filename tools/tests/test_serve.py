"""Tests which settings `./nox -s serve` gives its server."""

import subprocess

import pytest
from ticketing_server.driver.environment import clean_environment

from tools.builds.environments import ROOT, WORK

NOX_PYTHON = WORK / "bootstrap/bin/python"
# The development environment has no nox. This stands in for the installation and the server.
SESSION = """
import os, sys, types, noxfile
noxfile.serving = lambda: types.SimpleNamespace(bin=noxfile.Path())
os.execv = lambda *_: print(*(os.getenv(f"TICKETING_{n}") for n in ("DATA_DIR", "RESTART_GRACE")))
noxfile.serve(types.SimpleNamespace(posargs=sys.argv[1:], log=print))
"""
STATE = "~/.local/state/ticketing"


@pytest.mark.skipif(not NOX_PYTHON.exists(), reason="./nox has not made its environment")
@pytest.mark.parametrize(
    ("words", "variables", "expected"),
    [
        ("", {}, f"{STATE}/5225 0"),
        ("", {"TICKETING_LISTEN": "[::1]:7000"}, f"{STATE}/7000 0"),
        ("", {"TICKETING_DATA_DIR": "off", "TICKETING_RESTART_GRACE": "1m"}, "off 1m"),
        ("--max-lease 1h", {}, f"{STATE}/5225 None"),
        ("--listen localhost:7000", {"TICKETING_LISTEN": "[::1]:1"}, f"{STATE}/7000 None"),
        ("--listen=127.0.0.1:0", {}, "None None"),
        ("--listen=unix:a:1", {}, "None None"),
        ("--listen=[::1]:1 --listen=[::1]:2", {}, "None None"),
        ("--cluster=nodes", {}, "None None"),
    ],
)
def test_serve_keeps_its_directory_and_only_a_trial_skips_the_pause(
    tmp_path, words, variables, expected
):
    env = clean_environment() | variables | {"HOME": str(tmp_path)}
    command = [NOX_PYTHON, "-c", SESSION, *words.split()]
    *said, settings = subprocess.check_output(command, cwd=ROOT, env=env, text=True).splitlines()
    assert settings == expected.replace("~", str(tmp_path))
    assert ("trial server" in "".join(said)) == expected.endswith(" 0")
