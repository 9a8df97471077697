"""Runs every test in this folder against each server program, unless a mark says why not."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from ticketing_server import testing

from tests.programs.admin_tool import PYTHON_TOOL, RUST_TOOL, Tool
from tests.programs.marks import PYTHON_NAME, TICKETINGD_NAME
from tests.programs.servers import PYTHON, ticketingd

_ALWAYS_PYTHON = (
    testing,
    testing.ServerProcess,
    testing.ServerThread,
    testing.ClusterProcesses,
    testing.running_cluster,
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--turns", type=int, help="how often test_taking_turns.py kills a server")
    parser.addoption("--flood-seconds", type=int, help="how long test_one_core.py floods a server")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    for name, value in vars(metafunc.module).items():
        if any(value is launcher for launcher in _ALWAYS_PYTHON):
            pytest.fail(f"`{name}` starts the Python server whatever `program` is; use servers.py")
    find = metafunc.definition.get_closest_marker
    marks = {PYTHON_NAME: [pytest.mark.slow] if find("slow_in_python") else [], TICKETINGD_NAME: []}
    names = only.args[:1] if (only := find("only")) else marks
    programs = [pytest.param(name, marks=marks[name]) for name in names]
    metafunc.parametrize("program", programs, indirect=True, scope="module")


@pytest.fixture(scope="module", autouse=True)
def program(request: pytest.FixtureRequest) -> Iterator[list[str]]:
    """The command of the program under test.

    ticketingd is built first, unless the variable TICKETINGD names a build to use.
    """
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("TICKETING_")]:
            patch.delenv(name)
        yield PYTHON if request.param == PYTHON_NAME else ticketingd()


@pytest.fixture
def tool(program: list[str]) -> Tool:
    """The admin tool that comes with the program under test."""
    return PYTHON_TOOL if program == PYTHON else RUST_TOOL


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


@pytest.fixture(params=["memory", "durable"])
def mode(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, str]:
    """The settings of a single server, with and without a data directory."""
    return {"data_dir": str(tmp_path / "data")} if request.param == "durable" else {}
