"""Lets a test run its Raft cores in lockstep with the Rust core."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

sys.path[:0] = [str(Path(__file__).parents[up] / "sim") for up in (1, 2)]

from rust_garbage import collect_rust_garbage  # noqa: E402, F401


@pytest.fixture
def lockstep(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the scenarios and the network compare each call with the Rust core."""
    pytest.importorskip("ticketing_native", reason="the Rust node is not built; it needs cargo")
    from ticketing_sim.lockstep import LockstepRaft

    for module in ("raft_network", "raft_scenario"):
        monkeypatch.setattr(f"{module}.Raft", LockstepRaft)
