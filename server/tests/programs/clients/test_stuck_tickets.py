"""Tests where a stuck ticket shows. `tests/table/test_stuck.py` has the rule."""

import re
import subprocess
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually

from tests.plain_client import PlainClient
from tests.programs.admin_tool import Tool, at
from tests.programs.console.console_api import get
from tests.programs.durable_servers import durable
from tests.programs.flood import acquire
from tests.programs.old_tickets import keep_others_out, write_old_tickets
from tests.programs.servers import CONSOLE, Cluster, Server, gauge, state, status

SETTINGS = {"keepalive": "1h", "admin_listen": "127.0.0.1:0", **CONSOLE}


def test_a_stuck_ticket_shows_everywhere(program: list[str], tool: Tool, tmp_path: Path) -> None:
    tokens = write_old_tickets(tmp_path, b"idle", b"a/leader", b"a key\n")
    del tokens[b"idle"]
    token = tokens[b"a key\n"]
    with durable(program, tmp_path, **SETTINGS) as server, keep_others_out(server, tokens):
        (line,) = server.logs(" key_stuck ").splitlines()
        assert f' warning key_stuck keys="a key\\x0a" token={token} client_id=7 held_s=36' in line
        assert all(it in line for it in (" label=worker-3;go/1", " peer=127.", "--long-held-keys"))
        assert gauge(server, "stuck_tickets") == status(server)["stuck_tickets"] == 1
        listed = status(server)["tickets_listed"]
        assert [ticket["stuck"] for ticket in listed] == [True, False, False]

        overview = get(server, "overview")
        assert overview["health"]["level"] == "warning"
        assert overview["health"]["text"].startswith("1 ticket is stuck. The server is up")
        (row,) = overview["stuck"]
        assert (row["key"], row["ticket"]["token"]) == (r"a\x20key\x0a", str(token))

        assert "\nstuck tickets  1\n" in tool.output("status", *at(server))
        assert tool.from_json("status", *at(server))["stuck_tickets"] == 1
        rows = tool.output("tickets", *at(server)).splitlines()[2:]
        assert ["1h00m (stuck)" in row for row in rows] == [False, False, True]
        listed = tool.from_json("tickets", *at(server))["tickets"]
        assert [ticket["stuck"] for ticket in listed] == [False, False, True]

        server.reload()
        assert gauge(server, "stuck_tickets") == 1
        tool.output("force-release", r"a key\x0a", str(token), *at(server))
        eventually(lambda: gauge(server, "stuck_tickets") == 0, "no ticket is stuck")
        assert get(server, "overview")["stuck"] == []


def test_the_listed_command_ends_a_ticket_with_any_key(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    keys = [b"--all", b"it's $(touch x) `a`; b", b" \xff\\x41\n", "請求,1".encode()]
    tokens = write_old_tickets(tmp_path / "data", b"idle", *keys)
    del tokens[b"idle"]
    with durable(program, tmp_path / "data", **SETTINGS) as server, keep_others_out(server, tokens):

        def listed(*words: str) -> tuple[list[int], str | None]:
            page = tool.from_json("tickets", "--stuck", *words, *at(server))
            return [int(ticket["token"]) for ticket in page["tickets"]], page["next_after"]

        first, second, *rest = tokens.values()
        assert listed("--limit", "2") == ([first, second], str(second))
        assert listed("--after", str(second)) == (rest, None)
        assert listed("--key", "idle") == ([], None)
        assert listed("--key", "請求,1") == (rest[-1:], None)
        for _ in keys:
            *_, command = tool.output("tickets", "--stuck", *at(server)).splitlines()
            subprocess.run(["sh", "-c", command], cwd=tmp_path, check=True, timeout=WAIT_S)
        assert (listed(), gauge(server, "tickets")) == (([], None), 1)


@pytest.mark.parametrize(("patterns", "stuck"), [("off", 3), ("shop/*, *port", 1), ("*", 0)])
def test_the_setting_replaces_the_default_and_survives_a_reload(
    program: list[str], tmp_path: Path, patterns: str, stuck: int
) -> None:
    tokens = write_old_tickets(tmp_path, b"leader", b"shop/beat", b"report")
    with durable(program, tmp_path, long_held_keys=patterns) as server:
        server.reload()
        with keep_others_out(server, tokens):
            assert gauge(server, "stuck_tickets") == stuck


@pytest.mark.parametrize("end", [Server.kill, Server.terminate])
def test_a_ticket_is_still_stuck_after_a_restart(program: list[str], tmp_path: Path, end) -> None:
    tokens = write_old_tickets(tmp_path, b"leader", b"job")
    with durable(program, tmp_path) as server:
        keep_others_out(server, tokens).close()
        end(server)
    with durable(program, tmp_path) as server:
        server.logs(" tickets_restored tickets=2 ")
        assert gauge(server, "stuck_tickets") == 1
        assert server.terminate() == 0
        assert not server.logged(" key_stuck ")


def test_a_standby_is_not_the_oldest_waiter(program: list[str], mode: dict[str, str]) -> None:
    with Server(program, **mode) as server, PlainClient(server.address) as client:
        client.execute([acquire(1, b"leader"), acquire(2, b"leader")])
        assert (gauge(server, "waiters"), gauge(server, "oldest_waiter_age_seconds")) == (1, 0)
        client.execute([acquire(3, b"job"), acquire(4, b"job")])

        def counts_the_other() -> bool:
            client.ping()
            return gauge(server, "oldest_waiter_age_seconds") > 0

        eventually(counts_the_other, "another waiter counts")


@pytest.mark.slow
def test_an_idle_server_repeats_the_warning_after_a_minute(
    program: list[str], tmp_path: Path
) -> None:
    tokens = write_old_tickets(tmp_path, b"job")
    with durable(program, tmp_path) as server:
        keep_others_out(server, tokens).close()

        def ages_s() -> list[float]:
            return list(map(float, re.findall(r" held_s=(\S+)", server.logged(" key_stuck "))))

        eventually(lambda: len(ages_s()) == 2, "the warning is repeated", wait_s=90 + WAIT_S)
        first_s, second_s = ages_s()
        assert second_s - first_s >= 30


@pytest.mark.slow
def test_followers_that_installed_a_snapshot_count_but_only_the_leader_logs(
    program: list[str], tmp_path: Path
) -> None:
    with Cluster(program, tmp_path, keepalive="1h") as cluster:
        tokens = write_old_tickets(Path(cluster.path(0)), b"leader", b"job", slots=3)
        cluster.launch(0, 1, 2)
        leader = cluster.leading()
        with keep_others_out(leader, tokens):
            eventually(lambda: len({*map(state, cluster.nodes)}) == 1, "all nodes have applied it")
        assert [gauge(node, "stuck_tickets") for node in cluster.nodes] == [1, 1, 1]
        cluster.stop()
        lines = {node: node.logged(" key_stuck ").count("\n") for node in cluster.nodes}
    assert lines == {node: int(node is leader) for node in cluster.nodes}
