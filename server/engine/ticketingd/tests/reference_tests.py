"""Lets the reference's tests start ticketingd in place of their own servers."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.testing import ServerBroken, ServerProcess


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
