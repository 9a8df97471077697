"""Tests that the default log names a key whose requests time out, although no hold is slow.

The time passes in the waiters' timeouts. `tests/dispatcher` has the details of the rules.
"""

import json
from typing import Any

import pytest
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.flood import acquire, cancel
from tests.programs.servers import Server, running_cluster

KEY = b"account/7"
TIMEOUTS = 58


def connect(server: Server, client_id: int, name: str) -> PlainClient:
    return PlainClient(server.address, label=name, client_id=client_id)


def whole_log(server: Server) -> list[dict[str, Any]]:
    assert server.terminate() == 0
    return [json.loads(line) for line in server.logged('"waiter_').splitlines()]


def time_out(waiter: PlainClient, keys: list[bytes], wait_ms: int = 20) -> None:
    replies = waiter.ask([acquire(at, key, wait_ms=wait_ms) for at, key in enumerate(keys, 1)])
    assert {op for op, _ in replies} == {c.REPLY_TIMED_OUT}


def time_out_behind_short_holds(server: Server) -> None:
    """Pass the key from one transfer to the next, until the requests behind them have timed out."""

    def transfer(number: int) -> bytes:
        return acquire(number, KEY, b"account/%d" % (100 + number))

    with connect(server, 1, "transfers") as holder, connect(server, 2, "hasty") as waiter:
        holder.execute(map(transfer, range(1, TIMEOUTS + 1)))
        for number in range(1, TIMEOUTS + 1):
            time_out(waiter, [KEY], 5)
            holder.execute([cancel(number, KEY)])


def expect_the_key_and_its_queue(lines: list[dict[str, Any]]) -> None:
    # On a busy machine, a hold may be slow, which has a line of its own.
    (line,) = [line for line in lines if line["held_s"] <= 1]
    assert (line["event"], line["reason"]) == ("waiter_gave_up", "timed_out")
    assert (line["waited_for"], line["label"]) == ("account/7", "transfers")
    assert "account/7" in line["keys"]
    assert line["waiters"] > TIMEOUTS // 2


def test_many_short_holds_give_one_line(program: list[str], mode: dict[str, str]) -> None:
    with Server(program, log_format="json", **mode) as server:
        time_out_behind_short_holds(server)
        expect_the_key_and_its_queue(whole_log(server))


@pytest.mark.slow
def test_only_the_leader_logs_them(program: list[str]) -> None:
    with running_cluster(program, log_format="json") as cluster:
        leader = cluster.leading()
        time_out_behind_short_holds(leader)
        expect_the_key_and_its_queue(whole_log(leader))
        assert not any(whole_log(node) for node in cluster.nodes if node is not leader)


@pytest.mark.parametrize(("settings", "count"), [({}, 1), ({"log_slow_holds": "0"}, 0)])
def test_a_free_key_is_logged_with_the_set_that_blocks_it(
    program: list[str], settings: dict[str, str], count: int
) -> None:
    with Server(program, log_format="json", **settings) as server:
        with connect(server, 1, "audit") as audit, connect(server, 2, "hasty") as waiter:
            audit.execute([acquire(1, b"ledger"), acquire(2, KEY, b"ledger")])
            time_out(waiter, [KEY] * TIMEOUTS, 200)
            time_out(waiter, [b"ledger"])
        lines = whole_log(server)
    assert [line["event"] for line in lines] == ["waiter_blocked", "waiter_gave_up"] * count
    expected = {"waited_for": "account/7", "by": "waiter", "keys": ["account/7", "ledger"]}
    expected |= {"client_id": "1", "label": "audit", "reason": "timed_out"}
    assert [{name: line[name] for name in expected} for line in lines[:1]] == [expected] * count


def test_paused_grants_are_named_as_the_cause(program: list[str]) -> None:
    with Server(program, log_format="json", restart_grace="1h") as server:
        with connect(server, 2, "hasty") as waiter:
            time_out(waiter, [KEY, KEY])
        (line,) = whole_log(server)
    assert (line["event"], line["by"], line["keys"]) == ("waiter_blocked", "pause", ["account/7"])
    assert "client_id" not in line


@pytest.mark.slow
def test_a_flood_on_many_keys_hides_no_slow_holder(program: list[str]) -> None:
    keys = [b"key-%d" % at for at in range(200)]
    with Server(program, log_format="json", log_slow_holds="5s", keepalive="1h") as server:
        with connect(server, 1, "holder") as holder, connect(server, 2, "hasty") as waiter:
            holder.hold(KEY)
            time_out(waiter, [KEY], 5_001)
            holder.execute(acquire(at, key) for at, key in enumerate(keys, 10))
            time_out(waiter, keys)
            waiter.execute([acquire(900, KEY), cancel(900, KEY)])
        lines = whole_log(server)
    assert 20 <= len(lines) < 50
    assert (lines[-1]["waited_for"], lines[-1]["reason"]) == ("account/7", "cancelled")
