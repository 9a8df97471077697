"""A pytest plugin that shows which suites are running, in place of pytest's dots."""

import os
import shutil
import time
from collections.abc import Callable, Generator
from functools import cached_property
from pathlib import Path
from typing import Any, TextIO

import pytest

from ticketing_conformance.plan import Plan

LOG_SECONDS = 30.0
_ERASE_LINE = "\r\x1b[K"


def is_terminal(stream: TextIO) -> bool:
    """Return whether the stream is a terminal that understands escape sequences."""
    return stream.isatty() and os.environ.get("TERM") != "dumb"


class Progress:
    """Rewrites one line on a terminal. A pipe gets a line for each suite, and every 30 s."""

    def __init__(
        self, plan_path: Path, stream: TextIO, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._plan_path = plan_path
        self._stream = stream
        self._clock = clock
        self._is_terminal = is_terminal(stream)
        self._running: set[str] = set()
        self._failed: set[str] = set()
        self._finished = 0
        self._logged_suites: set[str] = set()
        self._logged_at = clock()

    @cached_property
    def _suites(self) -> dict[str, str]:
        return Plan.read(self._plan_path).suites

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self) -> Generator[None, Any, tuple[str, str, Any]]:
        """Leave out the test's dot."""
        category, _, word = yield
        return category, "", word

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        """Show the progress, now that this test is running too."""
        self._running.add(nodeid)
        suite = self._suites.get(nodeid, "")
        if self._is_terminal:
            self._redraw()
        elif suite not in self._logged_suites or self._clock() - self._logged_at >= LOG_SECONDS:
            self._logged_suites.add(suite)
            self._logged_at = self._clock()
            self._write(f"{self._line()}\n")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Count a failure."""
        if report.failed:
            self._failed.add(report.nodeid)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        """Count a finished test."""
        self._running.discard(nodeid)
        self._finished += 1
        if self._is_terminal and self._running:
            self._redraw()

    def pytest_sessionfinish(self) -> None:
        """Make room for the results."""
        if self._is_terminal:
            self._write(_ERASE_LINE)

    def _line(self) -> str:
        # Each worker starts at another place in the list, so several suites can run at once.
        running = {self._suites.get(nodeid, "") for nodeid in self._running}
        failed = f", {len(self._failed):,} FAILED" if self._failed else ""
        done = f"{self._finished:,} of {len(self._suites):,} checks done{failed}"
        return f"{done}; running {', '.join(sorted(running))}"

    def _redraw(self) -> None:
        self._write(_ERASE_LINE + self._line()[: shutil.get_terminal_size().columns - 1])

    def _write(self, text: str) -> None:
        self._stream.write(text)
        self._stream.flush()
