"""Lets a module's tests cover the Rust store too."""

from importlib.util import find_spec

import pytest

from tests.sim.rust_garbage import collect_rust_garbage  # noqa: F401

pytest.register_assert_rewrite("tests.storage.stores")


@pytest.fixture
def both_stores(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the stores of `open_store` compare each call with the Rust store, if that is built.

    Otherwise the tests cover only Python, and `test_rust_store.py` reports the skip.
    """
    if find_spec("ticketing_rust_node") is not None:
        from ticketing_sim.twin_store import TwinStore

        monkeypatch.setattr("tests.storage.stores.Store", TwinStore)
