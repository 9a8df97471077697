"""Checks each scenario's output; `raft_scenario.py --rewrite` updates the files."""

from pathlib import Path

import pytest

from tests.raft.raft_scenario import SCENARIOS, rewritten


@pytest.mark.parametrize("path", sorted(SCENARIOS.glob("*.txt")), ids=lambda path: path.stem)
def test_scenario(path: Path) -> None:
    """The core must produce the recorded output. The file's prose says which rule it shows."""
    expected = path.read_text(encoding="utf-8")
    assert rewritten(expected) == expected


@pytest.mark.usefixtures("lockstep")
@pytest.mark.parametrize("path", sorted(SCENARIOS.glob("*.txt")), ids=lambda path: path.stem)
def test_scenario_in_lockstep(path: Path) -> None:
    """The Rust core must act like the Python core at every step of the scenario."""
    test_scenario(path)


def test_the_scenarios_are_found_and_each_has_expected_output() -> None:
    paths = list(SCENARIOS.glob("*.txt"))
    assert len(paths) >= 12
    for path in paths:
        lines = path.read_text(encoding="utf-8").splitlines()
        assert any(line.startswith("    ") for line in lines), path.name
