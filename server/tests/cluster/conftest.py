"""Runs each test on the Python node and on the Rust node, unless a mark says why it can't."""

import os
from importlib.util import find_spec
from typing import Any

import pytest
from ticketing_sim.program import Program
from ticketing_sim.python_node import PYTHON

from tests.programs.marks import PYTHON_NAME
from tests.sim.rust_garbage import collect_rust_garbage  # noqa: F401

pytest.register_assert_rewrite(
    "tests.cluster.node_network", "tests.cluster.rolling_upgrade", "tests.cluster.scripted_host"
)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    only = metafunc.definition.get_closest_marker("only")
    if "node_kind" in metafunc.fixturenames:
        kinds = ["python", "rust"]
        if only:
            kinds = ["python" if only.args[0] == PYTHON_NAME else "rust"]
        metafunc.parametrize("node_kind", kinds, indirect=True)
    elif not only:
        name = metafunc.definition.name
        pytest.fail(f"{name} needs the fixture `node_kind`, or a mark from marks.py", pytrace=False)


@pytest.fixture
def node_kind(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Program:
    """Return the kind of node with which to start a `Network` or a `ScriptedHost`."""
    if request.param == "python":
        return PYTHON
    if find_spec("ticketing_rust_node") is None:
        give_up = pytest.fail if os.environ.get("CI") else pytest.skip
        give_up("the Rust node is not built; it needs cargo")
    from ticketing_sim.rust_node import NATIVE

    _refuse_patches_of_the_python_server(monkeypatch)
    return NATIVE


def _refuse_patches_of_the_python_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """The Rust node would ignore such a patch, so the test could pass without testing anything."""
    set_attribute = pytest.MonkeyPatch.setattr

    def checked(patch: pytest.MonkeyPatch, target: Any, *arguments: Any, **options: Any) -> None:
        name = target if isinstance(target, str) else getattr(target, "__module__", None)
        if (name or target.__name__).startswith("ticketing_server"):
            pytest.fail("a monkeypatch doesn't reach the Rust node; use `patches_the_server`")
        set_attribute(patch, target, *arguments, **options)

    monkeypatch.setattr(pytest.MonkeyPatch, "setattr", checked)
