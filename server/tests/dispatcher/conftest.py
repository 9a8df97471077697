"""Fixtures for the dispatcher's tests."""

from functools import partial

import pytest
from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.table.compiled import CompiledTable

from tests.dispatcher import dispatcher_driver


@pytest.fixture(params=["python", "native"])
def each_table(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test twice: `dispatcher_driver` uses the Python lock table, then the compiled one."""
    if request.param == "native":
        pytest.importorskip("ticketing_engine", reason="ticketing-engine isn't installed")
        compiled = partial(MemoryDispatcher, table_type=CompiledTable)
        monkeypatch.setattr(dispatcher_driver, "MemoryDispatcher", compiled)
