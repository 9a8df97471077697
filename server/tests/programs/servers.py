"""Runs the nodes of a cluster on threads, which start faster than processes."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any, Self

from ticketing_server.testing import ServerProcess, ServerThread, free_ports

from tests.patience import WAIT_S, eventually, wait_until_ready


class ThreadCluster:
    """Three slots with fixed addresses. A slot's node may use any directory in `folder`."""

    def __init__(self, folder: Path) -> None:
        ports = free_ports(6)
        self.members = ",".join(f"127.0.0.1:{ports[n]}/127.0.0.1:{ports[n + 3]}" for n in range(3))
        self.folder = folder
        self.nodes: dict[int, ServerThread] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def path(self, slot: int) -> str:
        return str(self.folder / f"node{slot}")

    def start(self, *slots: int, **settings: str) -> None:
        for slot in slots:
            flags = {"data_dir": self.path(slot), "cluster": self.members, "slot": str(slot)}
            self.nodes[slot] = ServerThread(**flags | settings)
            self.nodes[slot].start()

    def stop(self, *slots: int) -> None:
        """Stop the nodes in these slots, by default all."""
        for slot in slots or tuple(self.nodes):
            self.nodes.pop(slot).stop()

    def wipe(self, *slots: int) -> None:
        for slot in slots:
            shutil.rmtree(self.path(slot))

    def leader(self) -> ServerThread:
        """Wait until every running node is ready, and return the leader."""
        leaders: list[ServerThread] = []

        def look() -> bool:
            wait_until_ready(*self.nodes.values())
            leaders.extend(n for n in self.nodes.values() if status(n)["node"]["role"] == "leader")
            return bool(leaders)

        eventually(look, "a node leads")
        return leaders[0]


def status(server: ServerThread) -> dict[str, Any]:
    """Return the /status page."""
    page: dict[str, Any] = json.loads(server.get("/status"))
    return page


def logged(server: ServerThread, text: str) -> str:
    """Return the log lines that contain `text`."""
    return "".join(line for line in server.log_lines if text in line)


def exit_code(server: ServerThread | ServerProcess) -> int:
    """Wait until the server has stopped by itself, and return its exit code."""
    if isinstance(server, ServerProcess):
        return server._started().wait(WAIT_S)
    thread, service = server._thread, server._service
    assert thread is not None
    assert service is not None
    eventually(lambda: not thread.is_alive(), "the server exits")
    return service.exit_code
