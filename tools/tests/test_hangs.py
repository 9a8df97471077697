"""Tests that a part that hangs fails by name, and leaves no process behind."""

import os
import sys
from contextlib import suppress

import psutil
import pytest
from ticketing_conformance.polling import eventually

from tools.checks import hangs
from tools.checks.parts import fast_pytest
from tools.checks.runner import Part, Runner

# The daemon leaves the session, loses its parent, and ignores SIGTERM.
START_DAEMON = """
import os, subprocess, sys, threading
def start_daemon():
    script = 'trap "" TERM; sleep 600 >&- 2>&- & echo $! > "$0.new"; mv "$0.new" "$0"'
    subprocess.run(["sh", "-c", script, os.environ["PID_FILE"]], start_new_session=True)
"""


@pytest.fixture
def pid_file(tmp_path, monkeypatch):
    monkeypatch.setenv("PID_FILE", str(tmp_path / "pid"))
    monkeypatch.setattr(hangs, "_CLEAN_UP_S", 0)
    return tmp_path / "pid"


def has_ended(pid_file):
    with suppress(psutil.NoSuchProcess):
        return psutil.Process(int(pid_file.read_text())).status() == psutil.STATUS_ZOMBIE
    return True


def test_a_part_that_hangs_is_ended_once_it_has_compiled(pid_file, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(hangs.Processes, "is_compiling", lambda _: not pid_file.exists())
    (tmp_path / "stuck.py").write_text(f"{START_DAEMON}start_daemon(); threading.Event().wait(600)")
    part = Part("tests/stuck", [[sys.executable, str(tmp_path / "stuck.py")]])
    assert Runner(tmp_path, "level", limit_s=0.01).run([part]) == 1
    printed = capsys.readouterr().out
    assert "=== tests/stuck: it did not finish within 0.01 s" in printed
    assert "stuck.py" in printed.partition("still running:")[2].partition("$")[0]
    eventually(lambda: has_ended(pid_file))


def test_a_python_test_that_hangs_is_named(pid_file, tmp_path, capsys):
    (tmp_path / "test_it.py").write_text(
        f"{START_DAEMON}if os.environ['PYTEST_XDIST_WORKER'] == 'gw0': start_daemon()\n"
        "def test_stuck(): threading.Event().wait(600)"
    )
    part = fast_pytest("tests/stuck", f"{tmp_path}/test_it.py -n1 -o faulthandler_timeout=0.5")
    assert Runner(tmp_path, "level").run([part]) == 1
    assert "::test_stuck" in capsys.readouterr().out
    eventually(lambda: has_ended(pid_file))


@pytest.mark.parametrize(("name", "expected"), [("/usr/bin/rustc", True), ("node", False)])
def test_only_its_own_compiler_stops_a_parts_clock(name, expected):
    own, other = hangs.Processes(), hangs.Processes()
    variables = {**os.environ, own.marker: "1"}
    with psutil.Popen([name, "-c", "sleep 600; :"], executable="bash", env=variables):
        try:
            eventually(own.commands)
            assert (own.is_compiling(), other.is_compiling()) == (expected, False)
        finally:
            own.end()
