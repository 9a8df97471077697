"""Tests lists that take several pages, and the server's search for a prefix."""

import json
import subprocess
import threading

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.calls import Calls
from ticketing_server.admin.cli.errors import NO_ANSWER, AdminError
from ticketing_server.admin.cli.listing import PAGE_MAX
from ticketing_server.admin.cli.target import Target
from ticketing_server.settings.addresses import Address

from tests.programs.admin.scripted_port import STATUS, response, scripted
from tests.programs.admin_tool import Tool
from tests.programs.flood import acquire, flooder, share
from tests.programs.servers import Server


def page(tickets: list[pb.Ticket], after: int | None) -> bytes:
    listed = pb.ListTicketsResponse(tickets=tickets, next_after=after)
    return response(200, "proto", listed.SerializeToString())


FULL = page([pb.Ticket(token=n + 1, keys=[b"k"], limit=1) for n in range(PAGE_MAX)], PAGE_MAX)
LAST = page([pb.Ticket(token=2**64 - 1, keys=[b"last"], limit=3)], None)


def calls_to(server: Server) -> Calls:
    return Calls(Target(Address(*server.address_of("admin-listen")), timeout_s=WAIT_S))


def test_a_long_table_has_one_head_and_says_that_it_has_ended(tool: Tool) -> None:
    with scripted(STATUS, FULL, LAST) as (where, _):
        _, head, *rows, end = tool.output("tickets", "--all", "--address", where).splitlines()
    assert head.split()[-2:] == ["LIMIT", "KEYS"]
    assert [row.split()[-2:] for row in rows] == PAGE_MAX * [["1", "k"]] + [["3", "last"]]
    assert end == f"end of the list of {PAGE_MAX + 1} tickets"


@pytest.mark.parametrize(
    ("pages", "count"), [([page([], None)], 0), ([FULL, page([], 7), LAST], PAGE_MAX + 1)]
)
def test_the_parts_of_a_list_are_one_json_value(tool: Tool, pages: list[bytes], count: int) -> None:
    with scripted(STATUS, *pages) as (where, _):
        listed = tool.from_json("tickets", "--all", "--address", where)
    assert (len(listed["tickets"]), listed["next_after"]) == (count, None)


def test_an_interrupted_list_does_not_look_complete(tool: Tool) -> None:
    with scripted(STATUS, FULL, b"") as (where, _):
        code, out, err = tool.captured("tickets", "--all", "--json", "--address", where)
    assert code == NO_ANSWER
    assert f"the list is incomplete, and goes on with --after {PAGE_MAX}: " in err
    assert out.count('"token"') == PAGE_MAX
    with pytest.raises(json.JSONDecodeError):
        json.loads(out)


def test_rows_are_printed_before_the_last_page_has_come(tool: Tool) -> None:
    has_printed = threading.Event()

    def last_page() -> bytes:
        return LAST if has_printed.wait(WAIT_S) else b""

    with scripted(STATUS, FULL, last_page) as (where, _):
        words = [*tool.command(), "tickets", "--all", "--address", where]
        with subprocess.Popen(words, stdout=subprocess.PIPE) as process:
            process.stdout.readline()
            has_printed.set()
            assert process.stdout.read().endswith(b" tickets\n")
    assert process.returncode == 0


def test_the_server_searches_for_a_prefix(server: Server) -> None:
    with flooder(server) as client, calls_to(server) as calls:
        client.execute(acquire(n, b"a/%d" % n) for n in range(1, 30))
        client.execute([acquire(30, b"a/set", b"b/1", b"b/2"), share(31, b"b/"), share(32, b"b/")])
        client.execute([acquire(33, b"b"), acquire(34, b"ab/")])
        answer = calls.list_tickets(pb.ListTicketsRequest(prefix=b"b/", limit=3))
        assert [ticket.keys[-1] for ticket in answer.tickets] == [b"b/2", b"b/", b"b/"]
        assert not answer.HasField("next_after")
        with pytest.raises(AdminError, match="a key or a prefix, not both"):
            calls.list_tickets(pb.ListTicketsRequest(key=b"b", prefix=b"b/"))


def test_listings_with_different_filters_do_not_share_their_scans(server: Server) -> None:
    keys = [b"%c/%d" % (b"ab"[n % 2], n) for n in range(1, 81)]
    with flooder(server) as client, calls_to(server) as calls:
        client.execute(acquire(n, key) for n, key in enumerate(keys, start=1))
        after = 0
        for begin in range(0, len(keys) - 2, 2):
            request = pb.ListTicketsRequest(prefix=b"a/", after=after, limit=2)
            under = [ticket.keys[0] for ticket in calls.list_tickets(request).tickets]
            assert under == [keys[begin + 1], keys[begin + 3]]
            answer = calls.list_tickets(pb.ListTicketsRequest(after=after, limit=2))
            assert [ticket.keys[0] for ticket in answer.tickets] == keys[begin : begin + 2]
            after = answer.next_after
