"""Tests that the README's example runs and that the commands it mentions exist."""

import re

import pytest
from ticketing_spec.__main__ import main
from ticketing_spec.model import SPEC_DIR

from tools.testing.code_blocks import code_blocks

README = (SPEC_DIR / "README.md").read_text()


def test_the_example_runs() -> None:
    (example,) = code_blocks(README, "python")
    scope: dict[str, object] = {}
    exec(example, scope)
    assert scope["wire"][:1] == b"R"


def test_every_command_of_the_readme_is_known() -> None:
    named = set(re.findall(r"python -m ticketing_spec (\w+)", README))
    assert named == {"check", "diff", "freeze", "generate", "show"}
    for command in named:
        with pytest.raises(SystemExit) as end:
            main([command, "--help"])
        assert end.value.code == 0
