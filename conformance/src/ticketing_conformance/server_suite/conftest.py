"""Command-line options and pytest fixtures for the server suite."""

import os
import secrets
import shlex
from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import Any

import pytest

from ticketing_conformance.results import NO_VERDICT
from ticketing_conformance.server_suite.fixture_types import Connect, ConnectV3, StartServer
from ticketing_conformance.server_suite.raw import SPEC, RawClient, is_verdict
from ticketing_conformance.server_suite.raw_v3 import RawV3Client
from ticketing_conformance.server_suite.servers import (
    PROGRAM,
    V3_FLAGS,
    Server,
    StartedServer,
    given_server,
    start_server,
)
from ticketing_conformance.time_scale import WHOLE_SCALE


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("ticketing server suite")
    group.addoption(
        "--server",
        metavar="HOST:PORT",
        help="test the server that listens here (default: start the reference server)",
    )
    group.addoption(
        "--server-secret",
        metavar="SECRET",
        default=os.environ.get("TICKETING_SECRET", ""),
        help="its secret (default: TICKETING_SECRET, else none)",
    )
    group.addoption("--server-v3", metavar="HOST:PORT", help="its listener for version 3")
    group.addoption("--server-unix", metavar="PATH", help="its Unix socket")
    group.addoption(
        "--server-program",
        metavar="COMMAND",
        help="the shell-quoted command that starts the server (default: the installed server)",
    )
    group.addoption("--without-v3", action="store_true", help="that server lacks version 3")
    group.addoption(
        "--protocol-version",
        type=int,
        choices=range(SPEC.min_version, SPEC.version + 1),
        default=SPEC.version,
        help="what the clients speak, unless a test needs one version (default: %(default)s)",
    )
    group.addoption(
        "--flood",
        type=int,
        default=200_000,
        metavar="N",
        help="how many requests a client sends without reading replies (default: %(default)s)",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "requirement(*ids): the requirements of the spec that this test shows"
    )
    if getattr(config.option, "maxschedchunk", 0) is None:
        # Distribute tests one at a time, or pytest-xdist would give all the slow tests to a single
        # worker.
        config.option.maxschedchunk = 1
    if config.getoption("--server-program"):
        PROGRAM[:] = shlex.split(config.getoption("--server-program"))
    if config.getoption("--without-v3"):
        V3_FLAGS.clear()
    config.addinivalue_line("markers", "slow: mostly waits for timers of several seconds")


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_makereport(
    call: pytest.CallInfo[None],
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the `NO_VERDICT` prefix to failures that the server may not have caused.

    The prefix tells other tools that the test was inconclusive.
    """
    report = yield
    if report.failed and not (call.excinfo and is_verdict(call.excinfo.value)):
        report.longrepr = f"{NO_VERDICT}: {report.longreprtext}"
    return report


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    # Start the slow tests first.
    #
    # They spend most of their time waiting, so the fast tests can run in parallel with them.
    items.sort(key=lambda item: item.get_closest_marker("slow") is None)


@pytest.fixture(scope="session")
def server(pytestconfig: pytest.Config) -> Iterator[Server]:
    """The server that most tests share. Each test uses its own keys.

    This is the server specified by `--server`, or else a new reference server with default
    settings.
    """
    option: Callable[[str], Any] = pytestconfig.getoption
    if option("--server"):
        yield given_server(
            option("--server"),
            option("--server-secret").encode(),
            option("--server-v3"),
            option("--server-unix"),
        )
        return
    started = start_server()
    yield started
    started.stop()


@pytest.fixture(scope="session")
def _own_servers(pytestconfig: pytest.Config) -> Iterator[dict[Any, StartedServer]]:
    servers: dict[Any, StartedServer] = {}
    yield servers
    for started in servers.values():
        started.stop()


@pytest.fixture
def shared_server(
    pytestconfig: pytest.Config, _own_servers: dict[Any, StartedServer]
) -> StartServer:
    """Return a function that provides a server with the given flags.

    Tests that need the same flags share a server.
    """
    refuse_given_server(pytestconfig)

    def start(*flags: str, **options: Any) -> StartedServer:
        settings = (flags, frozenset(options.items()))
        if settings not in _own_servers:
            _own_servers[settings] = start_server(*flags, **options)
        return _own_servers[settings]

    return start


@pytest.fixture
def own_server(pytestconfig: pytest.Config) -> Iterator[StartServer]:
    """Return a function that starts a server for this test only."""
    refuse_given_server(pytestconfig)
    servers: list[StartedServer] = []

    def start(*flags: str, **options: Any) -> StartedServer:
        servers.append(start_server(*flags, **options))
        return servers[-1]

    yield start
    for started in servers:
        started.stop()


def refuse_given_server(config: pytest.Config) -> None:
    """Skip the current test if `--server` is given, because the test needs its own server."""
    if config.getoption("--server"):
        pytest.skip("needs a server with its own settings, but --server names a running server")


@pytest.fixture
def connect(server: Server, pytestconfig: pytest.Config) -> Iterator[Connect]:
    """Return a function that creates and connects a raw client.

    By default, clients connect to the shared server and speak the version that
    `--protocol-version` names. They are closed after the test.
    """
    clients: list[RawClient] = []
    defaults = {"version": pytestconfig.getoption("--protocol-version")}

    def open_client(at: Server | None = None, **options: Any) -> RawClient:
        clients.append((at or server).client(**defaults | options))
        return clients[-1]

    yield open_client
    for client in clients:
        client.close()


@pytest.fixture
def connect5(connect: Connect) -> Connect:
    """Like `connect`, for the tests that need version 5 whatever `--protocol-version` says."""
    return partial(connect, version=5)


@pytest.fixture
def connect_v3(server: Server) -> Iterator[ConnectV3]:
    """Return a function that creates and connects a raw version 3 client.

    By default, clients connect to the shared server.
    """
    clients: list[RawV3Client] = []

    def open_client(
        at: Server | None = None, *, secret: bytes | None = None, answer: bool = True
    ) -> RawV3Client:
        chosen = at or server
        if chosen.v3 is None:
            pytest.skip("needs --server-v3, the running server's address for version 3")
        secret = chosen.secret if secret is None else secret
        clients.append(RawV3Client(chosen.v3, secret, answer=answer))
        return clients[-1]

    yield open_client
    for client in clients:
        client.close()


@pytest.fixture
def short_timeout_server(shared_server: StartServer) -> StartedServer:
    """A server with a keep-alive interval of 1 s and a reattach grace period of 2 s, scaled."""
    keepalive, grace = f"{WHOLE_SCALE}s", f"{2 * WHOLE_SCALE}s"
    return shared_server("--keepalive", keepalive, "--reattach-grace", grace)


@pytest.fixture
def key() -> bytes:
    """A key that no other test uses."""
    return f"suite/{secrets.token_hex(8)}".encode()


@pytest.fixture
def keys() -> list[bytes]:
    """Sixteen keys that no other test uses, in ascending order."""
    prefix = f"suite/{secrets.token_hex(8)}/"
    return [f"{prefix}{number:02}".encode() for number in range(16)]
