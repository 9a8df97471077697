"""Lets a test run on the Python node and on the Rust node."""

from __future__ import annotations

import pytest
from ticketing_sim.program import Program
from ticketing_sim.python_node import PYTHON

from tests.sim.rust_garbage import collect_rust_garbage  # noqa: F401

pytest.register_assert_rewrite(
    "tests.cluster.node_network", "tests.cluster.rolling_upgrade", "tests.cluster.scripted_host"
)


@pytest.fixture(params=["python", "rust"])
def node_kind(request: pytest.FixtureRequest) -> Program:
    """Return the node and the store with which to start a `ScriptedHost`."""
    if request.param == "python":
        return PYTHON
    pytest.importorskip("ticketing_rust_node", reason="the Rust node is not built; it needs cargo")
    from ticketing_sim.rust_node import NATIVE

    return NATIVE
