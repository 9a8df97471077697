"""Lets the tests wait side by side, with `-n8 --dist=loadgroup --no-loadscope-reorder`."""

import pytest
from builds import Builds


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Start the longest tests first, so that the others fill the gaps."""
    items.sort(key=lambda item: not item.get_closest_marker("starts_early"))


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "starts_early: takes minutes, so it runs before the others")


@pytest.fixture(scope="session")
def builds(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Builds:
    own = tmp_path_factory.getbasetemp()
    return Builds(own if worker_id == "master" else own.parent)
