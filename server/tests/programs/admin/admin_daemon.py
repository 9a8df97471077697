"""Starts ticketingd with an admin port, and sends it raw HTTP requests."""

from __future__ import annotations

import socket
import sys
from collections.abc import Callable
from http.client import HTTPResponse
from pathlib import Path
from uuid import uuid4

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.calls import Calls
from ticketing_server.admin.cli.target import Target
from ticketing_server.settings.addresses import parse_address
from ticketing_server.testing import ServerProcess

REFERENCE_TESTS = Path(__file__).resolve().parents[3] / "tests"
sys.path += [str(REFERENCE_TESTS), str(REFERENCE_TESTS / "admin")]

from tests.patience import WAIT_S, eventually

PROTO = "Content-Type: application/proto"


class Daemon(ServerProcess):
    """A ticketingd that can take the place of a `ServerThread` in the reference's tests."""

    def __init__(self, program: str, env: dict[str, str] | None = None, **settings: str) -> None:
        super().__init__("", env, **{"admin_listen": "127.0.0.1:0", **settings})
        self.program = [program]

    @property
    def at(self) -> tuple[str, str]:
        return "--address", self.values("admin-listen")[0]

    @property
    def log_lines(self) -> list[str]:
        """The log of all earlier calls. A thread writes it, so this waits for a later line."""
        marker = uuid4().hex
        try:
            self.exchange(request(marker, PROTO))
        except OSError:
            self.wait()
        eventually(lambda: marker in self.log or not self.alive, "the log is written")
        return self.log.splitlines(keepends=True)

    def counters(self) -> pb.StatusResponse:
        with Calls(Target(parse_address(self.at[1]), timeout_s=WAIT_S)) as calls:
            return calls.status()

    def connect(self) -> socket.socket:
        address = parse_address(self.at[1])
        return socket.create_connection((address.host, address.port), WAIT_S)

    def exchange(self, data: bytes) -> tuple[int, bytes]:
        """Send bytes to the admin port, and return the response's status and body."""
        with self.connect() as connection, HTTPResponse(connection) as response:
            connection.sendall(data)
            response.begin()
            return response.status, response.read()


Start = Callable[..., Daemon]


def request(name: str, *headers: str, method: str = "POST") -> bytes:
    lines = [f"{method} /ticketing.admin.v1.Admin/{name} HTTP/1.1", *headers, "", ""]
    return "\r\n".join(lines).encode()
