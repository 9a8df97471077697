"""Fixtures for the lock table's tests."""

import pytest
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.interface import Table
from ticketing_server.table.python.table import PythonTable

from tests.table.world import World


@pytest.fixture(params=[PythonTable, CompiledTable], ids=["python", "native"])
def table(request: pytest.FixtureRequest) -> Table:
    if request.param is CompiledTable:
        pytest.importorskip("ticketing_engine", reason="ticketing-engine isn't installed")
    created: Table = request.param(1)
    return created


@pytest.fixture(params=["python", "lockstep"])
def world(request: pytest.FixtureRequest) -> World:
    if request.param == "python":
        return World([PythonTable])
    pytest.importorskip("ticketing_engine", reason="ticketing-engine isn't installed")
    return World([PythonTable, CompiledTable])
