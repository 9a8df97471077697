"""Tests `ticketing-admin release-prefix` against real servers."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.calls import Calls
from ticketing_server.admin.cli.errors import REFUSED, USAGE
from ticketing_server.testing import ServerThread, running_cluster

from tests.patience import WAIT_S, eventually
from tests.programs.admin.test_online import Capture, address, output, refusal


@pytest.fixture(params=["memory", "durable"])
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ServerThread]:
    more = {"data_dir": str(tmp_path)} if request.param == "durable" else {}
    with ServerThread(admin_listen="127.0.0.1:0", **more) as running:
        yield running


def test_only_yes_releases_the_tickets_under_the_prefix(
    server: ServerThread, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ticketing_server.admin.cli.online.PAGE_MAX", 7)
    command = ("release-prefix", "b/", "--address", address(server))
    with ticketing.sync.connect(server.url) as client:
        others = [client.acquire(key) for key in ("b", "a/b/", "c/1")]
        under = [client.acquire(f"b/{number}") for number in range(30)]
        under += [client.acquire("b/shared", limit=2) for _ in range(2)]
        under.append(client.acquire_set(["a/set", "b/set"]))
        assert output(capsys, *command).endswith(
            "b/19\nand 13 more\nwould release 33 tickets under b/; add --yes to do it\n"
        )
        listed = json.loads(output(capsys, *command, "--json"))
        assert listed["dry_run"]
        assert [int(t["token"]) for t in listed["tickets"]] == [t.token for t in under]
        assert server.counters().tickets == 36

        text = output(capsys, *command, "--yes", "--reason", "leaked")
        assert text.endswith("\nreleased 33 tickets under b/\n")
        assert all(ticket.wait_lost(WAIT_S) for ticket in under)
        assert server.counters().tickets == len(others)
    assert "".join(server.log_lines).count("reason=leaked") == 33


def test_a_ticket_that_has_ended_meanwhile_is_skipped(
    server: ServerThread, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    list_tickets = Calls.list_tickets

    def list_and_go_on(calls: Calls, request: pb.ListTicketsRequest) -> pb.ListTicketsResponse:
        answer = list_tickets(calls, request)
        tickets[0].release()
        tickets.append(client.acquire("b/1"))
        return answer

    monkeypatch.setattr(Calls, "list_tickets", list_and_go_on)
    with ticketing.sync.connect(server.url) as client:
        tickets = [client.acquire("b/1"), client.acquire("b/2")]
        text = output(capsys, "release-prefix", "b/", "--yes", "--address", address(server))
        assert text.endswith("b/2\nreleased 1 ticket under b/\n")
        tickets[-1].extend(60.0)


def test_an_empty_prefix_is_refused(capsys: Capture) -> None:
    assert "1 to 128 bytes of a key" in refusal(capsys, USAGE, "release-prefix", "", "--yes")


@pytest.mark.slow
def test_only_the_leader_releases(capsys: Capture) -> None:
    with (
        running_cluster(admin_listen="127.0.0.1:0") as cluster,
        ticketing.sync.connect(cluster.url) as client,
    ):
        ticket = client.acquire("b/1")
        slot = cluster.leader(unanimous=True)
        leader, follower = (
            ("release-prefix", "b/", "--address", cluster.nodes[n].values("admin-listen")[0])
            for n in (slot, slot - 1)
        )
        eventually(lambda: "1 ticket " in output(capsys, *follower), "the follower has it")
        text = refusal(capsys, REFUSED, *follower, "--yes")
        assert text.startswith("stopped after 0 of 1 tickets: only the leader")
        output(capsys, *leader, "--yes")
        assert ticket.wait_lost(WAIT_S)
