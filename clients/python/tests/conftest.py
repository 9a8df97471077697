"""The fixtures that run a server or a cluster, and the environment of every test."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
import waiting
from ticketing._host import log
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ClusterProcesses, ServerThread

from tools.builds.ticketingd_build import ticketingd_path
from tools.builds.versions import lacks

# The vector tests reach the client's encoders and its reader through the adapter's module `codec`.
sys.path.append(str(Path(__file__).parents[1] / "adapter"))

# The developer's environment variables must not affect the clients under test.
for _name in os.environ.keys() - clean_environment().keys():
    del os.environ[_name]


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the `--interrupts` option, which `nox -s soak` sets to a higher value."""
    parser.addoption("--interrupts", type=int, default=300, help="random moments to interrupt at")


@pytest.fixture(autouse=True)
def _own_log_sink(monkeypatch: pytest.MonkeyPatch) -> None:
    """Restore the client's log after a test that ran the command, which redirects it."""
    monkeypatch.setattr(log, "sink", log.sink)


@pytest.fixture
def close_releases(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn `release_on_close` on, for a test that leaves its tickets to `close`."""
    for api in (ticketing, ticketing.sync):
        monkeypatch.setitem(api.connect.__kwdefaults__, "release_on_close", True)


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Callable[..., Any]:
    """`waiting.run` for a test that runs once on each event loop."""
    return partial(waiting.run, loop_factory=pytest.importorskip(request.param).new_event_loop)


@pytest.fixture(scope="module")
def server() -> Iterator[ServerThread]:
    """A module-scoped server. Tests must not leave any tickets or waiters on it."""
    with ServerThread() as running:
        yield running
        waiting.assert_empty(running)


@pytest.fixture(params=["ticketing-server", "ticketingd"])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ClusterProcesses]:
    """A cluster that isn't started yet. A test runs once with each server."""
    with closing(ClusterProcesses(tmp_path)) as made:
        if request.param == "ticketingd":
            if reason := lacks("cargo"):
                pytest.skip(reason)
            for node in made.nodes:
                node.program = [ticketingd_path()]
        yield made
