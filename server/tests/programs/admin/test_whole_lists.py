"""Tests that a list is whole or fails, and that it ends although the server is busy."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.errors import DONE, REFUSED
from ticketing_server.admin.cli.listing import PAGE_MAX

from tests.patience import wait_until_ready
from tests.programs.admin.scripted_port import STATUS, response, scripted
from tests.programs.admin_tool import Tool, at
from tests.programs.flood import acquire, flooder
from tests.programs.servers import Server

ROWS = PAGE_MAX + 10
LISTS = ["tickets", "waiters"]
RESTARTED = "the list is incomplete, because the server has restarted"


@pytest.fixture
def server(program: list[str]) -> Iterator[Server]:
    """A server in memory mode, whose admin address is the same after a restart."""
    with (
        TemporaryDirectory(dir="/tmp") as folder,
        Server(program, admin_listen=f"unix:{Path(folder, 'admin')}", keepalive="1h") as running,
    ):
        wait_until_ready(running)
        yield running


def pairs(prefix: bytes, count: int) -> list[bytes]:
    """Return the requests that give each of `count` keys a ticket and a waiter."""
    return [acquire(n + 1, b"%s/%d" % (prefix, n // 2)) for n in range(2 * count)]


@contextmanager
def in_a_pager(tool: Tool, what: str, server: Server) -> Iterator[subprocess.Popen[bytes]]:
    """Yield a command that has its first page, and waits for room in its pipe."""
    words = [*tool.command(), what, "--all", *at(server)]
    with subprocess.Popen(words, 0, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            yield process
        finally:
            process.kill()


def page(token: int, after: int | None, **fields: int) -> bytes:
    tickets = [pb.Ticket(token=token, keys=[b"b/%d" % token], stuck=True)]
    listed = pb.ListTicketsResponse(tickets=tickets, next_after=after, **fields)
    return response(200, "proto", listed.SerializeToString())


@pytest.mark.slow_in_python
@pytest.mark.parametrize("what", LISTS)
def test_a_restart_fails_the_list(tool: Tool, server: Server, what: str) -> None:
    with flooder(server) as client:
        client.execute(pairs(b"old", ROWS))
        with in_a_pager(tool, what, server) as command:
            server.kill()
            server.start()
            out, err = command.communicate(timeout=WAIT_S)
    assert command.returncode == REFUSED
    assert RESTARTED in err.decode()
    assert b"end of the list" not in out


@pytest.mark.slow_in_python
@pytest.mark.parametrize("what", LISTS)
def test_a_list_leaves_out_what_is_newer_than_itself(tool: Tool, server: Server, what: str) -> None:
    with flooder(server) as client, flooder(server) as latecomer:
        client.execute(pairs(b"old", ROWS))
        with in_a_pager(tool, what, server) as command:
            latecomer.execute(pairs(b"new", 10))
            out, _ = command.communicate(timeout=WAIT_S)
    assert command.returncode == DONE
    assert (out.count(b" old/"), out.count(b" new/")) == (ROWS, 0)
    assert out.decode().endswith(f"end of the list of {ROWS} {what}\n")


@pytest.mark.parametrize("command", ["tickets --all", "tickets --stuck", "release-prefix b/"])
@pytest.mark.parametrize(("second", "expected"), [(5, ["1", "5"]), (6, ["1"])])
def test_no_page_is_fetched_beyond_the_newest_ticket_of_the_first(
    tool: Tool, command: str, second: int, expected: list[str]
) -> None:
    with scripted(STATUS, page(1, 1, newest=5), page(second, second, newest=9)) as (where, _):
        listed = tool.from_json(*command.split(), "--address", where)
    assert [ticket["token"] for ticket in listed["tickets"]] == expected
    assert listed.get("next_after") is None


@pytest.mark.parametrize("command", ["tickets", "tickets --stuck", "release-prefix b/ --yes"])
@pytest.mark.parametrize("first_run", [7, 0], ids=["restart", "upgrade"])
def test_pages_of_two_runs_are_not_joined(tool: Tool, command: str, first_run: int) -> None:
    with scripted(STATUS, page(1, 1, run_id=first_run), page(2, None, run_id=8)) as (where, _):
        assert tool.refusal(REFUSED, *command.split(), "--address", where).startswith(RESTARTED)
