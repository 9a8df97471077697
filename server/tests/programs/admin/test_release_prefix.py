"""Tests `ticketing-admin release-prefix` against real servers."""

import json
from collections.abc import Iterator

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.calls import Calls
from ticketing_server.admin.cli.errors import REFUSED

from tests.patience import wait_until_ready
from tests.programs.admin_tool import PYTHON_TOOL, Tool, at
from tests.programs.servers import ADMIN, Server, gauge, running_cluster


@pytest.fixture
def server(program: list[str], mode: dict[str, str]) -> Iterator[Server]:
    with Server(program, **ADMIN, **mode) as running:
        wait_until_ready(running)
        yield running


def test_only_yes_releases_the_tickets_under_the_prefix(
    tool: Tool, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ticketing_server.admin.cli.listing.PAGE_MAX", 7)
    command = ("release-prefix", "b/", *at(server))
    with ticketing.sync.connect(server.url) as client:
        others = [client.acquire(key) for key in ("b", "a/b/", "c/1")]
        under = [client.acquire(f"b/{number}") for number in range(30)]
        under += [client.acquire("b/shared", limit=2) for _ in range(2)]
        under.append(client.acquire_set(["a/set", "b/set"]))
        assert tool.output(*command).endswith(
            "b/19\nand 13 more\nwould release 33 tickets under b/; add --yes to do it\n"
        )
        listed = json.loads(tool.output(*command, "--json"))
        assert listed["dry_run"]
        assert [int(t["token"]) for t in listed["tickets"]] == [t.token for t in under]
        assert gauge(server, "tickets") == 36

        text = tool.output(*command, "--yes", "--reason", "leaked")
        assert text.endswith("\nreleased 33 tickets under b/\n")
        assert all(ticket.wait_lost(WAIT_S) for ticket in under)
        eventually(lambda: gauge(server, "tickets") == len(others), "only the others are left")
    assert server.terminate() == 0
    assert server.log.count("reason=leaked") == 33


def test_a_ticket_that_has_ended_meanwhile_is_skipped(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It patches the tool. test_transports.py has the same case for both tools."""
    list_tickets = Calls.list_tickets

    def list_and_go_on(calls: Calls, request: pb.ListTicketsRequest) -> pb.ListTicketsResponse:
        answer = list_tickets(calls, request)
        tickets[0].release()
        tickets.append(client.acquire("b/1"))
        return answer

    monkeypatch.setattr(Calls, "list_tickets", list_and_go_on)
    with ticketing.sync.connect(server.url) as client:
        tickets = [client.acquire("b/1"), client.acquire("b/2")]
        text = PYTHON_TOOL.output("release-prefix", "b/", "--yes", *at(server))
        assert text.endswith("b/2\nreleased 1 ticket under b/\n")
        tickets[-1].extend(60.0)


@pytest.mark.slow
def test_only_the_leader_releases(program: list[str], tool: Tool) -> None:
    with (
        running_cluster(program, admin_listen="127.0.0.1:0") as cluster,
        ticketing.sync.connect(cluster.url) as client,
    ):
        ticket = client.acquire("b/1")
        wait_until_ready(*cluster.nodes)
        slot = cluster.leader(unanimous=True)
        leader, follower = (
            ("release-prefix", "b/", *at(cluster.nodes[n])) for n in (slot, slot - 1)
        )
        eventually(lambda: "1 ticket " in tool.output(*follower), "the follower has it")
        text = tool.refusal(REFUSED, *follower, "--yes")
        assert text.startswith("stopped after 0 of 1 tickets: only the leader")
        tool.output(*leader, "--yes")
        assert ticket.wait_lost(WAIT_S)
