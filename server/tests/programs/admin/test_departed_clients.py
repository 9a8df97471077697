"""Tests that holders and waiters keep their names after their connections have ended."""

import pytest
from ticketing_conformance.polling import eventually

from tests.patience import wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.admin_tool import Tool, at, give_lead
from tests.programs.flood import acquire
from tests.programs.servers import ADMIN, CONSOLE, Server, running_cluster, status

LABEL, SHOWN = "job\u202e;go/1", r"job\xe2\x80\xae;go/1"


def hold_wait_and_leave(server: Server) -> None:
    with PlainClient(server.address, label=LABEL, client_id=7) as client:
        client.execute([acquire(1, b"key"), acquire(2, b"key")])
    eventually(lambda: status(server)["waiters_detached"], "the client has left")


def test_a_client_that_has_left_is_named(
    program: list[str], tool: Tool, mode: dict[str, str]
) -> None:
    with Server(program, **ADMIN | CONSOLE | mode, reattach_grace="1m", keepalive="1h") as server:
        wait_until_ready(server)
        hold_wait_and_leave(server)
        for what in ("tickets", "waiters"):
            _, head, row = tool.output(what, *at(server)).splitlines()
            cells = dict(zip(head.split(), row.split(), strict=True))
            assert (cells["NAME"], cells["PEER"]) == (SHOWN, "-")
            (item,) = tool.from_json(what, *at(server))[what]
            assert (item["last_name"], item["name"], item["peer"]) == (SHOWN, "", "")
            (item,) = status(server)[f"{what}_listed"]
            assert (item["last_label"], item["label"], item["peer"]) == (SHOWN, "", "")

        with PlainClient(server.address, label="back", client_id=7):
            (item,) = tool.from_json("tickets", *at(server))["tickets"]
        assert (item["last_name"], item["name"], item["connected"]) == ("", "back", True)


@pytest.mark.slow
def test_a_follower_names_nobody(program: list[str], tool: Tool) -> None:
    """A client that has left a follower is usually alive, and connected to the leader."""
    with running_cluster(program, **ADMIN, reattach_grace="1m") as cluster:
        slot = cluster.leader()
        node = cluster.nodes[slot]
        hold_wait_and_leave(node)
        assert SHOWN in tool.output("tickets", *at(node))
        give_lead(cluster, (slot + 1) % 3)
        assert tool.from_json("tickets", *at(node))["tickets"][0]["last_name"] == ""
