"""Runs the admin command. Every test of it goes through `admin`, with the tool that is in use."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

from ticketing_server.admin.cli.command import main
from ticketing_server.admin.cli.errors import DONE
from ticketing_server.settings import hints
from ticketing_server.testing import ServerProcess

from tests.patience import WAIT_S, eventually, wait_until_ready
from tests.programs.servers import Cluster, status, ticketingd

REFERENCE_TOOL, DAEMON_TOOL = "ticketing-admin", "ticketingd admin"
_tools = [REFERENCE_TOOL]


@contextmanager
def using(tool: str) -> Iterator[None]:
    """Run the commands in a block with this tool."""
    _tools.append(tool)
    try:
        yield
    finally:
        _tools.pop()


def tool_name() -> str:
    return _tools[-1]


def command() -> list[str]:
    """Return the words that start the tool as a process."""
    if tool_name() == DAEMON_TOOL:
        return [*ticketingd(), "admin"]
    return [sys.executable, "-m", "ticketing_server.admin"]


def in_hints() -> str:
    """Return what the tool calls itself in the commands that it suggests."""
    return " ".join(command()) if tool_name() == DAEMON_TOOL else hints.program(REFERENCE_TOOL)


def admin(words: Sequence[str]) -> int:
    """Run the command, which writes to `sys.stdout` and `sys.stderr`, and return its exit code."""
    if tool_name() == REFERENCE_TOOL:
        return main(words)
    done = subprocess.run([*command(), *words], capture_output=True, timeout=WAIT_S)
    sys.stdout.write(done.stdout.decode())
    sys.stderr.write(done.stderr.decode())
    return done.returncode


def captured(*words: str) -> tuple[int, str, str]:
    """Run a command, and return its exit code, its output and its errors."""
    with redirect_stdout(StringIO()) as out, redirect_stderr(StringIO()) as err:
        try:
            code = admin(words)
        except SystemExit as after_help:
            code = after_help.code
    return code, out.getvalue(), err.getvalue()


def output(*words: str) -> str:
    """Run a command that must succeed, and return its output."""
    code, out, err = captured(*words)
    assert (code, err) == (DONE, ""), err
    return out


def from_json(*words: str) -> dict[str, Any]:
    return json.loads(output(*words, "--json"))


def refusal(expected: int, *words: str) -> str:
    """Run a command that must fail with this exit code, and return its one line."""
    code, out, err = captured(*words)
    assert (code, out, err.count("\n")) == (expected, "", 1), err
    assert err.startswith(f"{tool_name()}: ")
    return err.removeprefix(f"{tool_name()}: ").rstrip("\n")


def at(server: ServerProcess) -> tuple[str, str]:
    return "--address", server.values("admin-listen")[0]


def back_up(server: ServerProcess, file: Path) -> str:
    wait_until_ready(server)
    output("snapshot", str(file), *at(server))
    return str(file)


def give_lead(cluster: Cluster, slot: int) -> None:
    def leads() -> bool:
        if (leader := cluster.leader()) != slot:
            captured("transfer", "--to", str(slot), *at(cluster.nodes[leader]))
        return leader == slot

    wait_until_ready(*cluster.running)
    eventually(leads, "the chosen node leads")
    eventually(
        lambda: all(status(n)["node"]["leader_slot"] == slot for n in cluster.running),
        "all know it",
    )
