"""Tests that the server's pure modules perform no I/O.

These modules must receive the current time, input data and random numbers as arguments.
"""

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest
import ticketing_server
from ticketing_conformance.polling import WAIT_S

SOURCE = Path(ticketing_server.__file__).parent
PURE = ("protocol", "table", "dispatcher", "raft", "storage", "peers", "cluster")
"""Packages that may only import each other and I/O-free standard library modules."""
IMPURE = {
    "asyncio",
    "datetime",
    "logging",
    "os",
    "pathlib",
    "random",
    "secrets",
    "select",
    "selectors",
    "signal",
    "socket",
    "ssl",
    "subprocess",
    "sys",
    "threading",
    "time",
    "uuid",
    "uvloop",
}


def imports(path: Path) -> set[str]:
    found: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            found.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path.name}: relative import"
            module = node.module or ""
            found.add(module)
            found.update(f"{module}.{alias.name}" for alias in node.names)
    return found


@pytest.mark.parametrize("folder", PURE)
def test_pure_folders_import_only_what_is_pure(folder: str) -> None:
    modules = list((SOURCE / folder).glob("**/*.py"))
    assert len(modules) > 2
    for module in modules:
        for name in imports(module):
            top, _, rest = name.partition(".")
            assert top not in IMPURE, f"{folder}/{module.name} imports {name}"
            if top == "ticketing_server" and rest:
                assert rest.partition(".")[0] in PURE, (
                    f"{folder}/{module.name} imports {name}, which is not pure"
                )


def test_dispatcher_runs_without_a_clock_or_socket_in_reach() -> None:
    """Importing the dispatcher doesn't load any event loop or socket modules."""
    program = (
        "import sys, ticketing_server.dispatcher.memory, ticketing_server.protocol.session_v3;"
        "import ticketing_server.cluster.node;"
        "print([m for m in ('asyncio', 'socket', 'ssl', 'random', 'uvloop') if m in sys.modules])"
    )
    # If coverage.py measured the program, it would import some of these modules itself.
    variables = {name: it for name, it in os.environ.items() if not name.startswith("COVERAGE_")}
    command = [sys.executable, "-c", program]
    assert subprocess.check_output(command, env=variables, text=True, timeout=WAIT_S) == "[]\n"
