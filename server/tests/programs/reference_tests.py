"""Lets the reference's tests start ticketingd in place of their own servers."""

from __future__ import annotations

import sys
from collections.abc import Callable
from fnmatch import filter as matching
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.testing import ServerBroken, ServerProcess

from tests.programs.node_tests import REFERENCE


class InsteadOfThread(ServerProcess):
    """A process with the parts of `ServerThread` that these tests use."""

    _last_log: str | None = None

    def __init__(self, secret: str = "", loop: str = "", **settings: str) -> None:
        super().__init__(secret, **settings)

    def start(self) -> None:
        try:
            super().start()
        except ServerBroken:
            code = self.wait()
            if " has started" in self.log:
                return  # Its peers have stopped it at once, and it has removed its ready file.
            self.close()
            if code == 4:
                raise UnusableDirectory(self._last_log) from None
            raise

    def stop(self) -> None:
        code = self.terminate() if self.process else 0
        self.close()
        assert code in (0, 4, 5), f"the server crashed:\n{self._last_log}"

    def close(self) -> None:
        if self._last_log is None:
            self._last_log = self.log
        super().close()

    @property
    def log_lines(self) -> list[str]:
        return (self.log if self._last_log is None else self._last_log).splitlines(keepends=True)

    def call(self, what: Callable[[Any], object]) -> object:
        return what(SimpleNamespace(exit_code=0 if self.alive else self.wait()))


def without(tests: type, *names: str) -> type:
    """Return a class of tests without some of them."""
    assert all(hasattr(tests, name) for name in names)
    return type(tests.__name__, (tests,), dict.fromkeys(names))


def as_class(file: str, tests: list[str]) -> type:
    """Return a class with a file's fixtures, and with some of its tests."""
    if (folder := str((REFERENCE / file).parent)) not in sys.path:
        sys.path.append(folder)
    title = "Test" + Path(file).stem[4:].title().replace("_", "")
    try:
        module = import_module(Path(file).stem)
    except pytest.skip.Exception as skipped:
        return pytest.mark.skip(str(skipped))(type(title, (), dict.fromkeys(tests, lambda _: None)))
    assert all(hasattr(module, test.partition("::")[0]) for test in tests)
    members = {}
    for name, value in vars(module).items():
        if matching(tests, f"{name}::*"):
            others = [m for m in dir(value) if m[:4] == "test" and f"{name}::{m}" not in tests]
            members[name] = without(value, *others)
        elif name in tests:
            members[name] = staticmethod(value)
        elif make_fixture := getattr(value, "_fixture_function_marker", None):
            if make_fixture.scope == "module":
                # A browser has an event loop, which would be in the way of later classes.
                make_fixture = pytest.fixture(**vars(make_fixture) | {"scope": "class"})
            members[name] = make_fixture(staticmethod(value.__wrapped__))
    return type(title, (), members)
