"""Builds ticketingd for the tests, unless the variable TICKETINGD names a build to use."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from ticketing_server.testing import ServerProcess

from tools import daemon_build

ENGINE = Path(__file__).resolve().parents[2]
# The reference's tests and their helpers run against ticketingd too.
sys.path += [str(ENGINE.parent / "tests"), str(ENGINE.parent / "tests" / "released")]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--turns", type=int, help="how often test_taking_turns.py kills a server")
    parser.addoption("--flood-seconds", type=int, help="how long test_one_core.py floods a server")


@pytest.fixture(scope="session")
def program() -> str:
    try:
        return daemon_build.daemon()
    except SystemExit as missing:
        pytest.skip(str(missing))


@pytest.fixture(params=["ticketing-server", "ticketingd"])
def command(request: pytest.FixtureRequest, program: str) -> list[str]:
    """The command of each server, for tests that both must pass."""
    return [program] if request.param == "ticketingd" else ServerProcess.command()
