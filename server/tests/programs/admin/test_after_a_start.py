"""Tests admin calls to a server that is ready, but hasn't applied its log yet."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin.cli.errors import REFUSED
from ticketing_server.cluster import snapshot_file

from tests.patience import wait_until_ready
from tests.programs.admin_tool import Tool, at
from tests.programs.servers import ADMIN, Server
from tests.programs.system_faults import SystemFaults

pytestmark = pytest.mark.slow


@pytest.fixture
def token(program: list[str], tmp_path: Path) -> int:
    """The token of a ticket that is only in the log of a killed server."""
    with Server(program, data_dir=str(tmp_path / "data")) as server:
        with ticketing.sync.connect(server.url) as client:
            ticket = client.acquire("held", lease=3600, wait_timeout=WAIT_S)
            ticket.hand_over()
        server.kill()
    return ticket.token


@pytest.fixture
def server(program: list[str], token: int, tmp_path: Path) -> Iterator[Server]:
    """A restarted server. It applies its log after its first sync, which is slow."""
    restarted = Server(program, data_dir=str(tmp_path / "data"), **ADMIN)
    SystemFaults(tmp_path / "faults", restarted).delay_syncs(1)
    with restarted:
        wait_until_ready(restarted)
        yield restarted


def test_a_backup_has_the_ticket(tool: Tool, server: Server, tmp_path: Path) -> None:
    backup = tmp_path / "backup"
    tool.output("snapshot", str(backup), *at(server))
    assert snapshot_file.read(backup.read_bytes())[1].table.counts().tickets == 1


def test_the_ticket_is_listed(tool: Tool, server: Server, token: int) -> None:
    assert str(token) in tool.output("tickets", *at(server))


def test_the_ticket_can_be_released(tool: Tool, server: Server, token: int) -> None:
    tool.output("force-release", "held", str(token), *at(server))
    assert str(token) not in tool.output("tickets", *at(server))


@pytest.mark.parametrize("command", ["tickets", "force-release held {token}"])
def test_the_ticket_is_not_denied_if_the_log_takes_too_long(
    program: list[str], tool: Tool, token: int, command: str, tmp_path: Path
) -> None:
    server = Server(program, data_dir=str(tmp_path / "data"), **ADMIN)
    faults = SystemFaults(tmp_path / "faults", server)
    faults.delay_syncs(1)
    with server:
        faults.delay_syncs(3600)
        said = tool.refusal(REFUSED, *command.format(token=token).split(), *at(server))
        server.kill()
    assert "hasn't applied its log since it started" in said
