"""Tests where contended keys and their waiters show. `tests/table` has the rules."""

import json
import re
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually

from tests.plain_client import PlainClient
from tests.programs.admin_tool import Tool, at
from tests.programs.console.console_api import get
from tests.programs.durable_servers import durable
from tests.programs.flood import acquire, release
from tests.programs.servers import ADMIN, CONSOLE, Server, running_cluster, state, status

SETTINGS = {"keepalive": "1h", **ADMIN, **CONSOLE}
MINUTE_S = 60


def time_out(server: Server, key: bytes, *waits_ms: int) -> int:
    """Hold a key, let requests for it time out, and return the token."""
    with (
        PlainClient(server.address, label="holds;go/1", client_id=7) as holder,
        PlainClient(server.address, label="waits;go/1", client_id=8) as waiter,
    ):
        token = holder.hold(key, lease_ms=3_600_000)
        list(waiter.ask([acquire(n, key, wait_ms=ms) for n, ms in enumerate(waits_ms, 1)]))
    return token


def counted(server: Server) -> list[tuple[str, int]]:
    return [(it["key"], it["gave_up"]) for it in status(server)["contended_keys"]]


def test_a_key_whose_requests_time_out_shows_everywhere(
    program: list[str], tool: Tool, mode: dict[str, str]
) -> None:
    with Server(program, **SETTINGS, **mode) as server:
        assert counted(server) == []
        assert "CONTENDED" not in tool.output("status", *at(server))
        token = time_out(server, b"a key,\n", 20, 30)

        (shown,) = eventually(lambda: status(server)["contended_keys"], "/status lists the key")
        assert get(server, "overview")["contended_keys"] == [shown]
        total_wait_s = shown.pop("total_wait_s")
        assert total_wait_s >= 0.05
        assert shown == {"key": r"a\x20key,\x0a", "waits": 2, "gave_up": 2}

        (in_json,) = tool.from_json("status", *at(server))["contended_keys"]
        assert in_json.pop("total_wait_ms") == pytest.approx(1_000 * total_wait_s, abs=1.5)
        assert in_json == shown
        table = r"\n\nWAITED +WAITS  GAVE UP  CONTENDED IN THE LAST MINUTE\n"
        table += r"[\d.]+m?s +2      2        a key\\x2c\\x0a\n$"
        assert re.search(table, tool.output("status", *at(server)))

        # A server that stops ends its minute at once.
        assert server.terminate() == 0
        (line,) = server.logged(" info key_contended ").splitlines()
    assert re.search(rf" total_wait_s=[\d.]+ waits=2 gave_up=2 token={token} client_id=7 ", line)
    assert " label=holds;go/1 " in line
    assert re.search(r" waited_s=[\d.]+ waiter=waits;go/1 waited_from=127\.0\.0\.1:\d+$", line)


def test_each_of_ten_slow_holders_is_logged_with_the_next_in_line(program: list[str]) -> None:
    with Server(program, log_slow_holds="1ms", log_format="json") as server:
        with PlainClient(server.address, label="in turn") as client:
            token = client.hold(b"key")
            client.hold(b"clock")
            client.execute(acquire(number, b"key") for number in range(11, 21))
            for turn in range(10):
                list(client.ask([acquire(30, b"clock", wait_ms=20)]))
                client.execute([release(31, token, b"key")])
                token += 1 if turn else 2
        assert server.terminate() == 0
        lines = [json.loads(line) for line in server.logged("slow_hold").splitlines()]
    assert [line["waiter"] for line in lines] == [r"in\x20turn"] * 10
    assert lines[-1]["waited_s"] >= 0.2


def test_a_waiter_keeps_its_age_if_it_reconnects(program: list[str], tool: Tool) -> None:
    with Server(program, **SETTINGS) as server:
        time_out(server, b"key")
        with PlainClient(server.address, client_id=9) as waiter:
            waiter.execute([acquire(1, b"key")])
            list(waiter.ask([acquire(2, b"key", wait_ms=300)]))
        eventually(lambda: status(server)["connections"] == 0, "the waiter has left")
        with PlainClient(server.address, client_id=9) as waiter:
            waiter.execute([acquire(1, b"key")])
            assert get(server, "overview")["oldest_waiter_age_s"] >= 0.3
            assert get(server, "keys")["keys"][0]["waited_s"] >= 0.3
            assert tool.from_json("waiters", *at(server))["waiters"][0]["waited_ms"] >= 300


def test_a_replay_counts_nothing(program: list[str], tmp_path: Path) -> None:
    with durable(program, tmp_path, **SETTINGS) as server:
        time_out(server, b"old", 20)
        server.kill()
    with durable(program, tmp_path, **SETTINGS) as server:
        time_out(server, b"new", 20)
        assert counted(server) == [("new", 1)]


@pytest.mark.slow
def test_all_nodes_list_the_keys_and_the_leader_logs_them_each_minute(program: list[str]) -> None:
    with running_cluster(program, **SETTINGS) as cluster:
        leader = cluster.leading()
        follower, restarted = (node for node in cluster.nodes if node is not leader)
        time_out(leader, b"key", 20)
        eventually(lambda: counted(follower) == [("key", 1)], "a follower lists the key")

        restarted.kill()
        restarted.start()
        eventually(lambda: state(restarted) == state(leader), "the node has replayed its log")
        assert counted(restarted) == []

        line = " key_contended keys=key "
        eventually(lambda: leader.logged(line), "a minute ends", MINUTE_S + WAIT_S, every_s=0.5)
        assert counted(leader) == [("key", 1)]
        cluster.stop()
        assert [bool(node.logged(" key_contended ")) for node in cluster.nodes] == [
            node is leader for node in cluster.nodes
        ]
