"""Lets a test run its Raft cores in lockstep with the Rust core."""

from __future__ import annotations

import pytest

from tests.sim.rust_garbage import collect_rust_garbage  # noqa: F401


@pytest.fixture
def lockstep(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the scenarios and the network compare each call with the Rust core."""
    pytest.importorskip("ticketing_rust_node", reason="the Rust node is not built; it needs cargo")
    from ticketing_sim.lockstep import LockstepRaft

    for module in ("raft_network", "raft_scenario"):
        monkeypatch.setattr(f"tests.raft.{module}.Raft", LockstepRaft)
