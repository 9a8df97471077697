"""Runs the commands that take `--json`, and collects the fields that they print.

`ticketingd admin` is left out, because other tests compare its output with `ticketing-admin`'s.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from ticketing_conformance.polling import eventually
from ticketing_server.testing import START_TIMEOUT_S, ClusterProcesses, ServerProcess

_PROGRAMS = Path(sys.executable).parent


def fields_of(value: object) -> Iterator[str]:
    """Yield the dotted path of every field in a JSON value."""
    if isinstance(value, dict):
        for name, inner in value.items():
            yield name
            yield from (f"{name}.{path}" for path in fields_of(inner))
    elif isinstance(value, list):
        for item in value:
            yield from fields_of(item)


def json_fields() -> set[str]:
    """Return each field with its command."""
    with tempfile.TemporaryDirectory() as folder:
        commands = _Commands(Path(folder))
        with ServerProcess(data_dir=f"{folder}/data", admin_listen="127.0.0.1:0") as server:
            commands.aim_at(server)
            _with_tickets(commands)
        # Only a cluster has members, and a new one shows its pause.
        cluster = ClusterProcesses(Path(folder), admin_listen="127.0.0.1:0", restart_grace="1h")
        with closing(cluster):
            cluster.start()
            leader = cluster.leader(unanimous=True)
            commands.aim_at(cluster.nodes[leader])
            eventually(lambda: commands.run("ticketing-admin status")["grants_paused"])
            # A backup has a warning only if its node knows no leader.
            for follower in {0, 1, 2} - {leader}:
                cluster.kill(follower)
            eventually(lambda: commands.run("ticketing-admin status")["state"]["role"] != "leader")
            commands.run("ticketing-admin snapshot stale-backup")
            commands.run("ticketing-admin drain")
        commands.run("ticketing-admin restore --snapshot backup --data-dir restored")
        commands.run("ticketing-admin grow --data-dir data --slots 3")
        commands.run("ticketing-admin recover --data-dir data --yes")
        commands.run("ticketing-admin set-aside --data-dir data --yes")
    return commands.fields


class _Commands:
    """Runs commands in a folder, and remembers their fields."""

    def __init__(self, folder: Path) -> None:
        self.fields: set[str] = set()
        self._folder = folder
        self._variables = {k: v for k, v in os.environ.items() if not k.startswith("TICKETING_")}

    def aim_at(self, server: ServerProcess) -> None:
        (address,) = server.values("admin-listen")
        self._variables |= {"TICKETING_URL": server.url, "TICKETING_ADMIN_ADDRESS": address}

    def start(self, line: str) -> subprocess.Popen[bytes]:
        program, *words = line.split()
        command = [str(_PROGRAMS / program), *words, "--json"]
        return subprocess.Popen(
            command, cwd=self._folder, env=self._variables, stdout=subprocess.PIPE
        )

    def run(self, line: str) -> Any:
        with self.start(line) as process:
            try:
                printed = json.loads(process.communicate(timeout=START_TIMEOUT_S)[0])
            finally:
                process.kill()
        command = " ".join(line.split()[:2])
        self.fields |= {f"{command} {field}" for field in fields_of(printed)}
        return printed


def _with_tickets(commands: _Commands) -> None:
    token = commands.run("ticketing acquire key --lease 1h")["token"]
    with commands.start("ticketing acquire key --quiet") as waiter:
        try:
            eventually(lambda: commands.run("ticketing-admin waiters")["waiters"])
        finally:
            waiter.terminate()
    for words in ("inspect key", "ping", "check", "bench --duration 0.1s"):
        commands.run(f"ticketing {words}")
    for words in ("tickets", "release-prefix key", "snapshot backup", f"force-release key {token}"):
        commands.run(f"ticketing-admin {words}")
