"""Tests the paths of Unix sockets: their length, their characters, and what is in their way."""

import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from ticketing_server.admin.cli.errors import USAGE

from tests.programs.admin_tool import Tool, at
from tests.programs.servers import Server, run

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
        done = run(
            program, f"--listen=unix:{path}", "--data-dir=off", "--http-listen=off", "--check"
        )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("name", ["a%41", "a?b#c", "a b%zzé", "%" * 80])
def test_the_admin_socket_has_exactly_its_name(program: list[str], tool: Tool, name: str) -> None:
    with (
        TemporaryDirectory(dir="/tmp") as folder,
        Server(program, admin_listen=f"unix:{folder}/{name}") as server,
    ):
        assert os.listdir(folder) == [name]
        assert tool.from_json("status", *at(server))["tickets"] == 0


@pytest.mark.parametrize("flag", ["--listen", "--admin-listen"])
@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("file", "a file that isn't a socket is in the way"),
        ("link", "a file that isn't a socket is in the way"),
        ("missing/socket", "there is no directory {folder}/missing; create it"),
        ("file/socket", "there is no directory {folder}/file; create it"),
    ],
)
def test_the_server_names_what_is_in_the_way(
    program: list[str], flag: str, name: str, cause: str
) -> None:
    with TemporaryDirectory(dir="/tmp") as folder:
        Path(folder, "file").write_text("kept")
        Path(folder, "link").symlink_to("nowhere")
        flags = {"--listen": "127.0.0.1:0", flag: f"unix:{folder}/{name}"}
        words = map("=".join, flags.items())
        done = run(program, *words, "--data-dir=off", "--http-listen=off", "--check")
        assert Path(folder, "file").read_text() == "kept"
    assert done.returncode == 3
    assert f"{flag} {flags[flag]}: {cause.format(folder=folder)}" in done.stderr
