"""Finds the reference's tests that start a cluster node or its peer transport."""

from __future__ import annotations

import ast
import tomllib
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

HERE = Path(__file__).resolve().parent
REFERENCE = HERE.parents[2] / "tests"
LEFT_OUT = tomllib.loads((HERE / "left_out.toml").read_text())["group"]
_START_NODES = {"ClusterProcesses", "running_cluster", "ticketing_cluster", "Peers"}
_START_SERVERS = {"ServerThread", "ServerProcess", "start_ticketing_server"}

Scope = dict[str, tuple[Path, ast.stmt]]
"""The definitions that some code can use, each with its file."""


@cache
def _words(code: ast.stmt) -> set[str]:
    """Return the names that some code uses, and `--cluster` if it gives that setting."""
    words = set()
    for part in ast.walk(code):
        match part:
            case ast.Name(id=word) | ast.Attribute(attr=word) | ast.arg(arg=word):
                words.add(word)
            case ast.keyword(arg="cluster"):
                words.add("--cluster")
            case ast.Dict(keys=keys) if {"cluster", "slot"} <= {
                getattr(k, "value", 0) for k in keys
            }:
                words.add("--cluster")
            case ast.Constant(value=str(text)):
                words.add(text.partition("=")[0])  # A flag, or the name of a fixture.
    return words


@cache
def _body(path: Path) -> list[ast.stmt]:
    return ast.parse(path.read_text()).body if path.exists() else []


def _defined(path: Path, body: list[ast.stmt]) -> Scope:
    scope: Scope = {}
    for one in body:
        match one:
            case ast.Assign(targets=[ast.Name(id=name)]):
                scope[name] = (path, one)
            case ast.If(test=ast.Compare(left=ast.Name(id="__name__"))) if path.name[:5] == "test_":
                scope["__file__"] = (path, one)  # A test may run its own file in a namespace.
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                scope[one.name] = (path, one)
    return scope


@cache
def _scope(path: Path, root: Path) -> Scope:
    """Return a file's own definitions, its fixtures, and what it imports from other tests."""
    scope: Scope = {}
    for home in (root / "conftest.py", path.with_name("conftest.py")):
        scope |= _defined(home, _body(home))
    for line in _body(path):
        for alias in line.names if isinstance(line, ast.Import | ast.ImportFrom) else ():
            for folder in (root, path.parent):
                home = folder / f"{getattr(line, 'module', alias.name)}.py"
                offered = _defined(home, _body(home))
                if isinstance(line, ast.Import):
                    scope |= offered
                elif alias.name in offered:
                    scope[alias.asname or alias.name] = offered[alias.name]
    return scope | _defined(path, _body(path))


def _reach(code: ast.stmt, scope: Scope, root: Path, seen: set[ast.stmt]) -> set[str]:
    """Return the words of some code, and of all helpers and fixtures that it uses."""
    seen.add(code)
    words = set(_words(code))
    for home, used in [scope[word] for word in words & scope.keys()]:
        if used not in seen:
            words |= _reach(used, scope | _scope(home, root), root, seen)
    return words


def tests_in(path: Path, root: Path) -> Iterator[tuple[str, ast.stmt, Scope]]:
    """Yield the id, code and scope of each test in a file."""
    file, scope = path.relative_to(root), _scope(path, root)
    for name, (_, one) in _defined(path, _body(path)).items():
        if name.startswith("test"):
            yield f"{file}::{name}", one, scope
        elif name.startswith("Test") and isinstance(one, ast.ClassDef):
            members = _defined(path, one.body)
            for member, (_, code) in members.items():
                if member.startswith("test"):
                    yield f"{file}::{name}::{member}", code, scope | members


@cache
def node_tests(root: Path = REFERENCE) -> list[str]:
    """Return the ids of the tests that start a node, relative to their folder."""
    found = []
    for path in sorted(root.rglob("test_*.py")):
        for test, code, scope in tests_in(path, root):
            words = _reach(code, scope, root, set())
            if words & _START_NODES or ("--cluster" in words and words & _START_SERVERS):
                found.append(test)
    return found


def is_left_out(test: str) -> bool:
    return any(fnmatchcase(test, pattern) for group in LEFT_OUT for pattern in group["tests"])
