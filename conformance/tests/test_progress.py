"""Tests the line that shows a run's progress."""

import io
from types import SimpleNamespace

import pytest
from ticketing_conformance.plan import Plan
from ticketing_conformance.progress import LOG_SECONDS, Progress


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture
def plan(tmp_path):
    path = tmp_path / "plan.json"
    Plan({"a": "identity", "b": "identity", "c": "identity", "d": "faults"}).write(path)
    return path


def test_a_pipe_gets_a_line_for_each_suite_and_after_a_while(plan):
    pipe, clock = io.StringIO(), SimpleNamespace(now=0.0)
    progress = Progress(plan, pipe, lambda: clock.now)
    for test, clock.now in zip("abcd", (0, 1, LOG_SECONDS, LOG_SECONDS), strict=True):
        progress.pytest_runtest_logstart(test)
        progress.pytest_runtest_logreport(SimpleNamespace(nodeid=test, failed=test == "c"))
        progress.pytest_runtest_logfinish(test)
    progress.pytest_sessionfinish()
    assert pipe.getvalue().splitlines() == [
        "0 of 4 checks done; running identity",
        "2 of 4 checks done; running identity",
        "3 of 4 checks done, 1 FAILED; running faults",
    ]


def test_a_terminal_gets_one_line_that_fits_and_is_erased(plan, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "40")
    terminal = Terminal()
    progress = Progress(plan, terminal)
    progress.pytest_runtest_logstart("a")
    progress.pytest_runtest_logstart("d")
    progress.pytest_runtest_logfinish("a")
    progress.pytest_sessionfinish()
    assert terminal.getvalue().split("\r\x1b[K")[1:] == [
        "0 of 4 checks done; running identity",
        "0 of 4 checks done; running faults, ide",
        "1 of 4 checks done; running faults",
        "",
    ]
