"""Tests the limit on the length of a Unix socket's path."""

from __future__ import annotations

import sys
from tempfile import TemporaryDirectory

import pytest
from ticketing_server.admin.cli.errors import USAGE

from tests.programs.admin_tool import Tool
from tests.programs.servers import run

LIMIT = 107 if sys.platform == "linux" else 103
TOO_LONG = "unix:/é" + "x" * (LIMIT - 2)
CAUSE = f"the path of a Unix socket can have at most {LIMIT} bytes"


@pytest.mark.parametrize("flag", ["--listen", "--admin-listen"])
def test_the_server_names_the_limit(program: list[str], flag: str) -> None:
    done = run(program, flag, f"127.0.0.1:0, {TOO_LONG}")
    assert done.returncode == 2
    assert f"{flag}: {CAUSE} (got {LIMIT + 1})" in done.stderr


def test_the_admin_tool_names_the_limit(tool: Tool) -> None:
    assert CAUSE in tool.refusal(USAGE, "status", "--address", TOO_LONG)


def test_the_length_is_not_blamed_if_no_socket_is_allowed(program: list[str]) -> None:
    assert "--http-listen must be off, or" in run(program, "--http-listen", TOO_LONG).stderr


def test_the_longest_path_works(program: list[str]) -> None:
    with TemporaryDirectory(dir="/tmp") as folder:
        path = f"{folder}/".ljust(LIMIT, "x")
        done = run(program, "--listen", f"unix:{path}", "--http-listen", "off", "--check")
    assert done.returncode == 0, done.stderr
