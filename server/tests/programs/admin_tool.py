"""Runs an admin command with either tool."""

import json
import subprocess
import sys
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from io import StringIO
from pathlib import Path
from typing import Any

from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin.cli.command import main
from ticketing_server.admin.cli.errors import DONE
from ticketing_server.settings import hints
from ticketing_server.testing import ServerProcess

from tests.patience import wait_until_ready
from tests.programs.servers import Cluster, status, ticketingd


@dataclass(frozen=True)
class Tool:
    name: str

    def command(self) -> list[str]:
        """Return the words that start the tool as a process."""
        if self is RUST_TOOL:
            return [*ticketingd(), "admin"]
        return [sys.executable, "-m", "ticketing_server.admin"]

    def in_hints(self) -> str:
        """Return what the tool calls itself in the commands that it suggests."""
        return " ".join(self.command()) if self is RUST_TOOL else hints.program(self.name)

    def run(self, words: Sequence[str]) -> int:
        """Run a command, and return its exit code. It writes to `sys.stdout` and `sys.stderr`."""
        if self is PYTHON_TOOL:
            return main(words)
        done = subprocess.run([*self.command(), *words], capture_output=True, timeout=WAIT_S)
        sys.stdout.write(done.stdout.decode())
        sys.stderr.write(done.stderr.decode())
        return done.returncode

    def captured(self, *words: str) -> tuple[int, str, str]:
        """Run a command, and return its exit code, its output and its errors."""
        with redirect_stdout(StringIO()) as out, redirect_stderr(StringIO()) as err:
            try:
                code = self.run(words)
            except SystemExit as after_help:
                code = after_help.code
        return code, out.getvalue(), err.getvalue()

    def output(self, *words: str) -> str:
        """Run a command that must succeed, and return its output."""
        code, out, err = self.captured(*words)
        assert (code, err) == (DONE, ""), err
        return out

    def from_json(self, *words: str) -> dict[str, Any]:
        return json.loads(self.output(*words, "--json"))

    def refusal(self, expected: int, *words: str) -> str:
        """Run a command that must fail with this exit code, and return its one line."""
        code, out, err = self.captured(*words)
        assert (code, out, err.count("\n")) == (expected, "", 1), err
        assert err.startswith(f"{self.name}: ")
        return err.removeprefix(f"{self.name}: ").rstrip("\n")


PYTHON_TOOL, RUST_TOOL = Tool("ticketing-admin"), Tool("ticketingd admin")
"""The first can call both servers, and the second only ticketingd."""


def at(server: ServerProcess) -> tuple[str, str]:
    return "--address", server.values("admin-listen")[0]


def back_up(server: ServerProcess, file: Path) -> str:
    wait_until_ready(server)
    PYTHON_TOOL.output("snapshot", str(file), *at(server))
    return str(file)


def give_lead(cluster: Cluster, slot: int) -> None:
    def leads() -> bool:
        if (leader := cluster.leader()) != slot:
            PYTHON_TOOL.captured("transfer", "--to", str(slot), *at(cluster.nodes[leader]))
        return leader == slot

    wait_until_ready(*cluster.running)
    eventually(leads, "the chosen node leads")
    eventually(
        lambda: all(status(n)["node"]["leader_slot"] == slot for n in cluster.running),
        "all know it",
    )
