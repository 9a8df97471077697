"""A fixture for the folders whose tests create objects of `ticketing_rust_node`."""

import gc
from collections.abc import Iterator

import pytest


@pytest.fixture(scope="module", autouse=True)
def collect_rust_garbage() -> Iterator[None]:
    """Free those objects on their own thread. A later test's thread would fail to free them."""
    yield
    gc.collect()
