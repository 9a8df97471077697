"""Fixtures for the lock table's tests."""

import pytest
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.interface import Table
from ticketing_server.table.python.table import PythonTable


@pytest.fixture(params=[PythonTable, CompiledTable], ids=["python", "native"])
def table(request: pytest.FixtureRequest) -> Table:
    if request.param is CompiledTable:
        pytest.importorskip("ticketing_engine", reason="ticketing-engine isn't installed")
    created: Table = request.param(1)
    return created
