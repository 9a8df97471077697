"""Tests the model's example and its independence. The server's tests compare it with the tables."""

import ast
import doctest
import sys
from pathlib import Path

from ticketing_spec import locking


def test_the_example_runs_as_shown() -> None:
    failed, attempted = doctest.testmod(locking)
    assert attempted
    assert not failed


def test_the_model_imports_only_itself_and_the_standard_library() -> None:
    imported = set()
    for path in Path(locking.__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if isinstance(node, ast.Import):
                imported.update(alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                imported.add(node.module or "")
    others = {name for name in imported if name.partition(".")[0] not in sys.stdlib_module_names}
    assert {name.rpartition(".")[0] for name in others} == {locking.__name__}
