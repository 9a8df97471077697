"""Lets a test run its Raft cores in lockstep with the Rust core."""

from importlib.util import find_spec

import pytest

from tests.sim.rust_garbage import collect_rust_garbage  # noqa: F401

pytest.register_assert_rewrite("tests.raft.single_node")


@pytest.fixture
def lockstep(monkeypatch: pytest.MonkeyPatch) -> None:
    """Compare each call with the Rust core, and skip the test if that isn't built."""
    pytest.importorskip("ticketing_rust_node", reason="the Rust node is not built; it needs cargo")
    from ticketing_sim.lockstep import LockstepRaft

    for module in ("raft_network", "raft_scenario", "single_node"):
        monkeypatch.setattr(f"tests.raft.{module}.Raft", LockstepRaft)


@pytest.fixture
def both_cores(request: pytest.FixtureRequest) -> None:
    """Like `lockstep`, but test Python alone if the Rust core isn't built.

    In that case, `test_raft_lockstep.py` reports the skip.
    """
    if find_spec("ticketing_rust_node") is not None:
        request.getfixturevalue("lockstep")
