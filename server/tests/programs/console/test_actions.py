"""Tests the console's actions and who is authorised to perform them."""

from typing import Any

import pytest
import ticketing.sync
from ticketing_conformance.polling import eventually

from tests.patience import wait_until_ready
from tests.programs.console.console_api import get, post
from tests.programs.servers import CONSOLE, Server, gauge, running_cluster


def test_a_ticket_is_ended_with_its_token_and_a_reason(
    program: list[str], mode: dict[str, str], secret_file: str
) -> None:
    with (
        Server(program, admin_secret_file=secret_file, **CONSOLE, **mode) as server,
        ticketing.sync.connect(server.url) as client,
    ):
        ticket = client.acquire("orders/42")  # Clients don't renew unreferenced tickets.
        token = ticket.token
        asked = {"key": "orders/42", "token": token}
        assert post(server, "release", **asked) == (400, "Give a reason of 1 to 200 characters.")
        assert post(server, "release", **asked | {"token": token + 1}, reason="r")[0] == 404
        assert post(server, "release", **asked | {"token": "x"}, reason="r")[0] == 400
        assert gauge(server, "tickets") == 1
        answer = post(server, "release", **asked, reason="it hangs")
        assert answer == (200, "The ticket for orders/42 has ended.")
        eventually(lambda: gauge(server, "tickets") == 0, "the ticket is gone")
        line = server.logs(" admin_call .*it hangs")
        assert f"call=force_release caller=ops key=orders/42 token={token}" in line


def test_only_the_console_with_a_secret_may_act(
    program: list[str], mode: dict[str, str], secret_file: str
) -> None:
    with Server(program, admin_secret_file=secret_file, **CONSOLE, **mode) as server:
        wait_until_ready(server)
        for secret in ("", "wrong"):
            assert post(server, "drain", secret, reason="r")[0] == 401
        for origin in ("http://evil.example", "null", "http://127.0.0.1:1", "http://["):
            assert post(server, "drain", origin=origin, reason="r")[0] == 403
        assert gauge(server, "draining") == 0
        server.logs(" http_unauthorized path=/console/drain ")
        code, text = post(server, "transfer", reason="r")
        assert (code, text) == (409, "this server doesn't belong to a cluster")


def test_without_a_secret_actions_are_off_even_on_loopback(
    program: list[str], mode: dict[str, str]
) -> None:
    with Server(program, **CONSOLE, **mode) as server:
        code, text = post(server, "drain", "", reason="r")
    assert code == 403
    assert "--admin-secret-file" in text


def test_the_server_shuts_down(program: list[str], mode: dict[str, str], secret_file: str) -> None:
    with Server(program, admin_secret_file=secret_file, **CONSOLE, **mode) as server:
        wait_until_ready(server)
        assert post(server, "drain", reason="r") == (200, "The server is shutting down.")
        assert server.wait() == 0


@pytest.mark.slow
def test_a_cluster_is_run_from_its_consoles(program: list[str], secret_file: str) -> None:
    def leader_says(text: str) -> bool:
        return text in get(cluster.nodes[cluster.leader()], "overview")["health"]["text"]

    def at_leader(name: str, **query: Any) -> bool:
        return post(cluster.nodes[cluster.leader()], name, **query, reason="r")[0] == 200

    with (
        running_cluster(program, http_host="localhost", admin_secret_file=secret_file) as cluster,
        ticketing.sync.connect(cluster.url) as client,
    ):
        wait_until_ready(*cluster.nodes)
        ticket = client.acquire("orders/42", lease=3_600)
        asked = {"key": "orders/42", "token": ticket.token}
        other = (cluster.leader(unanimous=True) + 1) % 3
        code, text = post(cluster.nodes[other], "release", **asked, reason="r")
        assert (code, text.startswith("only the leader can end tickets")) == (409, True)
        assert not at_leader("transfer", slot=7)
        eventually(lambda: at_leader("transfer", slot=other), "the transfer begins")
        eventually(lambda: leader_says(f"All 3 nodes are up, and node {other} leads."), "it leads")
        eventually(lambda: at_leader("release", **asked), "the ticket is ended")
        assert get(cluster.nodes[other], "key", key="orders/42")["ticket"] is None
        assert post(cluster.nodes[other], "drain", reason="r")[0] == 200
        assert cluster.nodes[other].wait() == 0
        eventually(lambda: leader_says(f"leads. Node {other} isn't connected."), "it is missed")
