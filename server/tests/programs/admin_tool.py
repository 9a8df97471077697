"""Runs the admin command. Every test of it goes through `admin`."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

from ticketing_server.admin.cli.command import main
from ticketing_server.admin.cli.errors import DONE
from ticketing_server.testing import ServerProcess

from tests.patience import eventually, wait_until_ready
from tests.programs.servers import Cluster, status


def admin(words: Sequence[str]) -> int:
    """Run the command, which writes to `sys.stdout` and `sys.stderr`, and return its exit code."""
    return main(words)


def _run(words: Sequence[str]) -> tuple[int, str, str]:
    with redirect_stdout(StringIO()) as out, redirect_stderr(StringIO()) as err:
        return admin(words), out.getvalue(), err.getvalue()


def output(*words: str) -> str:
    """Run a command that must succeed, and return its output."""
    code, out, err = _run(words)
    assert (code, err) == (DONE, ""), err
    return out


def from_json(*words: str) -> dict[str, Any]:
    return json.loads(output(*words, "--json"))


def refusal(expected: int, *words: str) -> str:
    """Run a command that must fail with this exit code, and return its one line."""
    code, out, err = _run(words)
    assert (code, out, err.count("\n")) == (expected, "", 1), err
    assert err.startswith("ticketing-admin: ")
    return err.removeprefix("ticketing-admin: ").rstrip("\n")


def at(server: ServerProcess) -> tuple[str, str]:
    return "--address", server.values("admin-listen")[0]


def back_up(server: ServerProcess, file: Path) -> str:
    wait_until_ready(server)
    output("snapshot", str(file), *at(server))
    return str(file)


def give_lead(cluster: Cluster, slot: int) -> None:
    def leads() -> bool:
        if (leader := cluster.leader()) != slot:
            _run(("transfer", "--to", str(slot), *at(cluster.nodes[leader])))
        return leader == slot

    wait_until_ready(*cluster.running)
    eventually(leads, "the chosen node leads")
    eventually(
        lambda: all(status(n)["node"]["leader_slot"] == slot for n in cluster.running),
        "all know it",
    )
