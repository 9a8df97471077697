"""Tests that no advice about an unusable data directory makes a cluster forget its tickets."""

from pathlib import Path

import pytest

from tests.programs.durable.newer_formats import write_newer
from tests.programs.durable_servers import durable
from tests.programs.marks import sampled_in_python


@sampled_in_python("test_directories.py gives it each of these directories.")
@pytest.mark.parametrize("what", ["log", "table", "snapshot", "identity"])
def test_a_node_that_was_rolled_back_is_told_to_keep_its_directory(
    program: list[str], what: str, tmp_path: Path
) -> None:
    write_newer(tmp_path, what)
    text = durable(program, tmp_path).refusal()
    assert "Start the newer release again" in text
    assert "empty one" not in text


@pytest.mark.parametrize("damaged", ["identity", "retired"])
def test_the_advice_to_start_empty_has_its_condition(
    program: list[str], damaged: str, tmp_path: Path
) -> None:
    (tmp_path / damaged).write_bytes(b"damaged")
    text = durable(program, tmp_path).refusal()
    assert "If the other nodes have a leader" in text
    assert "Never empty a majority" in text
