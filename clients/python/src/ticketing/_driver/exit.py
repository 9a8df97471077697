"""Delivers the blocking clients' releases when the program exits normally."""

import atexit
from typing import TYPE_CHECKING, Protocol

from ticketing._clock import monotonic
from ticketing._wire import constants_gen as c

if TYPE_CHECKING:
    from ticketing._driver.thread import ThreadDriver
    from ticketing._host.threads import Signal


class Running(Protocol):
    """What an exit needs from a blocking client."""

    driver: ThreadDriver

    def begin_exit(self) -> Signal:
        """Start to deliver the releases. The signal is set when they are delivered."""


running: set[Running] = set()
"""The runners whose threads have not ended yet."""


class _AfterHandlers:
    """Delivers the releases when `atexit` discards it."""

    def __del__(self) -> None:
        _deliver_releases()


@atexit.register
def _wait_for_other_handlers() -> None:
    # Handlers that are older than this one run after it, and may still need their locks. `atexit`
    # can't put a handler last, but it discards their arguments only after all of them have run.
    # The client's threads are still running at that point.
    atexit.register(id, _AfterHandlers())


def _deliver_releases() -> None:
    ends_s = monotonic() + c.CLIENT_CLOSE_TIMEOUT_MS / 1000
    runners = [runner for runner in list(running) if runner.driver.in_its_process]
    for delivered in [runner.begin_exit() for runner in runners]:
        delivered.wait(max(0, ends_s - monotonic()))
    for runner in runners:
        runner.driver.logs.flush(ends_s)
