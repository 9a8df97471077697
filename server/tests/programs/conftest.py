"""Runs every test in this folder against each server program, unless a mark says why not."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from ticketing_server.testing import ServerProcess

from tests.programs.admin_tool import DAEMON_TOOL, REFERENCE_TOOL, using
from tests.programs.marks import PYTHON_NAME, TICKETINGD_NAME, starts_none
from tests.programs.servers import PYTHON, ticketingd


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--turns", type=int, help="how often test_taking_turns.py kills a server")
    parser.addoption("--flood-seconds", type=int, help="how long test_one_core.py floods a server")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    find = metafunc.definition.get_closest_marker
    marks = {PYTHON_NAME: [pytest.mark.slow] if find("slow_in_python") else [], TICKETINGD_NAME: []}
    names = only.args[:1] if (only := find("only")) else marks
    programs = [pytest.param(name, REFERENCE_TOOL, marks=marks[name], id=name) for name in names]
    has_both_tools = (tools := find("admin_tools")) and tools.args[0]
    if has_both_tools and (TICKETINGD_NAME in names or only == starts_none.mark):
        programs.append(pytest.param(TICKETINGD_NAME, DAEMON_TOOL, id="ticketingd+admin"))
    metafunc.parametrize(("program", "admin_tool"), programs, indirect=True, scope="module")


@pytest.fixture(scope="module", autouse=True)
def program(request: pytest.FixtureRequest) -> Iterator[list[str]]:
    """The command of the program under test, which every server runs unless it is given another.

    ticketingd is built first, unless the variable TICKETINGD names a build to use.
    """
    command = PYTHON if request.param == PYTHON_NAME else ticketingd()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ServerProcess, "command", staticmethod(lambda: [*command]))
        for name in [name for name in os.environ if name.startswith("TICKETING_")]:
            patch.delenv(name)
        yield command


@pytest.fixture(scope="module", autouse=True)
def admin_tool(request: pytest.FixtureRequest) -> Iterator[None]:
    """Chooses the tool that runs the admin commands."""
    with using(request.param):
        yield


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


@pytest.fixture(params=["memory", "durable"])
def mode(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, str]:
    """The settings of a single server, with and without a data directory."""
    return {"data_dir": str(tmp_path / "data")} if request.param == "durable" else {}
