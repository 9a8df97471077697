"""Fixtures for the server's tests."""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module

import pytest
from ticketing_server.table.python.fast_path import FastTable

# gRPC reads this package's environment variables when it is imported.
import_module("ticketing_server.admin")
pytest.register_assert_rewrite("tests.programs")


@pytest.fixture(scope="module", params=["fast", "no_fast_path"])
def fast_path(request: pytest.FixtureRequest) -> Iterator[None]:
    """Run a module's tests twice: with the Python table's fast path, and without it."""
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "no_fast_path":
            patch.delattr(FastTable, "_execute_runs")
        yield
