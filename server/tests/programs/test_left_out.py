"""Tests that `left_out.toml` is up to date, and that no way to start a node escapes the search."""

from __future__ import annotations

from fnmatch import filter as matching
from pathlib import Path

import pytest

from tests.programs import node_tests as search
from tests.programs.node_tests import HERE, LEFT_OUT, node_tests


def test_each_entry_names_a_test_of_nodes() -> None:
    patterns = [pattern for group in LEFT_OUT for pattern in group["tests"]]
    assert [pattern for pattern in patterns if not matching(node_tests(), pattern)] == []
    assert all(group["why"] for group in LEFT_OUT)


def test_each_replacement_exists() -> None:
    for test in (test for group in LEFT_OUT for test in group.get("instead", ())):
        path = HERE / test.partition("::")[0]
        assert matching([name for name, _, _ in search.tests_in(path, HERE)], test), test


@pytest.mark.parametrize(
    ("code", "is_found"),
    [
        ("def test(ticketing_cluster): ...", True),
        ("def test(): ServerThread(cluster=NODES)", True),
        ("def test(): ServerProcess(**{'cluster': NODES, 'slot': '0'})", True),
        ("def test(): run([*ServerProcess.command(), f'--cluster={NODES}'])", True),
        ("def test(shared): ...", True),
        ("from starting import begin as go\ndef test(): go()", True),
        ("import starting\ndef test(): starting.begin()", True),
        ("class Test:\n def nodes(self): Peers()\n def test(self, nodes): ...", True),
        ("def test(): run(__file__)\nif __name__ == '__main__': running_cluster()", True),
        ("def test(): ServerThread(data_dir=PATH)", False),
        ("def test(): load(cluster=NODES)", False),
    ],
)
def test_the_search_follows_helpers_and_fixtures(code: str, is_found: bool, tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text("def shared(): running_cluster()")
    (tmp_path / "starting.py").write_text("async def begin(): more()\nmore = ClusterProcesses")
    (tmp_path / "test_it.py").write_text(code)
    assert bool(node_tests(tmp_path)) == is_found
