"""Fixtures that start lock servers. pytest discovers these fixtures automatically."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from ticketing_server.testing import ClusterProcesses, ServerThread, running_cluster


@pytest.fixture
def ticketing_server() -> Iterator[ServerThread]:
    """A running server on a free port, with no secret configured."""
    with ServerThread() as server:
        yield server


@pytest.fixture
def start_ticketing_server() -> Iterator[Callable[..., ServerThread]]:
    """A function that starts a server. It takes the same arguments as `ServerThread`.

    All servers started this way are stopped when the test ends.
    """
    with ExitStack() as stack:

        def start(secret: str = "", **settings: str) -> ServerThread:
            return stack.enter_context(ServerThread(secret, **settings))

        yield start


@pytest.fixture
def ticketing_cluster() -> Iterator[ClusterProcesses]:
    """A running three-process cluster with no secret configured."""
    with running_cluster() as cluster:
        yield cluster
