"""Tests that the counters behind the alerts count only what they should, and only once."""

import re
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c

from tests.programs.admin_tool import back_up
from tests.programs.durable_servers import durable, outrun_the_trailing_log
from tests.programs.flood import HOUR_MS, flooder
from tests.programs.relayed import SECRET, Relayed
from tests.programs.servers import ADMIN, Cluster, Server, gauge, running_cluster, state, status

pytestmark = pytest.mark.slow

LEASE_OVER = 'tickets_ended_total{reason="lease_over"}'
OF_THE_TABLE = r"^ticketing_((?:requests|errors|grants|tickets_ended|wait|hold)_\S+) (\S+)$"


def counted(server: Server) -> dict[str, float]:
    """Return the lock table's counters that are above 0, from /metrics and /status."""
    page = status(server)
    values = re.findall(OF_THE_TABLE, server.get("/metrics", WAIT_S), re.MULTILINE)
    values += [(name, page[name]) for name in ("grants_total", "requests_total")]
    values += page["tickets_ended_total"].items()
    return {name: float(value) for name, value in values if float(value) and "paused" not in name}


def outwait_a_lease(server: Server, key: bytes) -> None:
    """Cause two grants, the end of a lease and an error."""
    with flooder(server) as holder, flooder(server) as client:
        holder.hold(key, lease_ms=50)
        client.acquire(key, wait_ms=HOUR_MS, lease_ms=HOUR_MS)
        assert client.read_frame()[0] == c.REPLY_GRANTED
        client.acquire(key, lease_ms=900 * HOUR_MS)
        assert client.read_frame()[0] == c.REPLY_ERROR


def expect_one_lease(server: Server) -> None:
    eventually(lambda: gauge(server, 'errors_total{code="lease_too_long"}') == 1, "it counts")
    assert (gauge(server, LEASE_OVER), gauge(server, "grants_total")) == (1, 2)


def test_a_restart_counts_no_event_again(program: list[str], tmp_path: Path) -> None:
    for tickets, key in enumerate([b"before", b"after"]):
        with durable(program, tmp_path, failover_grace="0s") as server:
            eventually(lambda n=tickets: gauge(server, "tickets") == n, "the log is replayed")
            assert counted(server) == {}
            outwait_a_lease(server, key)
            expect_one_lease(server)


def test_a_follower_counts_nothing_from_before_its_start(
    program: list[str], tmp_path: Path
) -> None:
    with Cluster(program, tmp_path, 3, "", failover_grace="0s") as cluster:
        cluster.start()
        leader = cluster.leading()
        slot = (cluster.nodes.index(leader) + 1) % 3
        outwait_a_lease(leader, b"in its own log")
        expect_one_lease(cluster.nodes[slot])
        cluster.stop(slot)
        outwait_a_lease(leader, b"missed")
        cluster.launch(slot)
        follower = cluster.nodes[slot]
        eventually(lambda: state(follower) == state(leader), "it catches up")
        eventually(lambda: gauge(follower, "tickets") == 2, "its metrics are fresh")
        assert counted(follower) == {}
        outwait_a_lease(leader, b"new")
        expect_one_lease(follower)


def test_no_counter_falls_when_a_snapshot_is_installed(program: list[str], tmp_path: Path) -> None:
    with Cluster(program, tmp_path, 3, "", failover_grace="0s", **ADMIN) as cluster:
        cluster.start()
        leader = cluster.leading()
        follower = cluster.nodes[cluster.nodes.index(leader) - 1]
        outwait_a_lease(leader, b"before")
        expect_one_lease(follower)
        before = counted(follower)
        follower.send_signal(signal.SIGSTOP)
        for _ in range(2):  # The follower's socket takes in the first few megabytes.
            outrun_the_trailing_log(leader)
        outwait_a_lease(leader, b"only in the snapshot")
        back_up(leader, tmp_path / "backup")
        eventually(lambda: gauge(leader, "snapshot_duration_seconds_count"), "it is stored")
        follower.send_signal(signal.SIGCONT)
        eventually(lambda: gauge(follower, "tickets") == 3, "it catches up")
        after = counted(follower)
        assert [name for name in before if after.get(name, 0) < before[name]] == []
        assert after[LEASE_OVER] == 1
        outwait_a_lease(leader, b"after")
        eventually(lambda: gauge(follower, LEASE_OVER) == 2, "it counts on")


def test_a_relayed_client_is_no_welcome_of_the_leader(
    program: list[str], stack: ExitStack, tmp_path: Path
) -> None:
    nodes = Relayed(program, stack, tmp_path)
    before = gauge(nodes.leader, "leader_welcomes_total")
    nodes.connect()
    assert gauge(nodes.leader, "leader_welcomes_total") == before
    nodes.open(nodes.leader).say_hello(SECRET, "near", 1)
    eventually(lambda: gauge(nodes.leader, "leader_welcomes_total") == before + 1, "it counts")


@pytest.mark.parametrize("end", [Server.kill, Server.terminate], ids=["killed", "stopped"])
def test_a_new_leader_reports_no_lag_of_the_whole_log(program: list[str], end) -> None:
    with running_cluster(program) as cluster:
        former = cluster.leading()
        slot = cluster.nodes.index(former)
        with flooder(former) as client:
            for key in range(50):
                client.hold(b"%d" % key)
        end(former)
        leader = cluster.leading()

        def member() -> dict:
            return status(leader)["node"]["members"][slot]

        eventually(lambda: not member()["up"], "the former leader is gone")
        # A leader that is stopped may still confirm its successor's first entry.
        assert member()["lag"] is None or (end is Server.terminate and member()["lag"] < 50)
        has_metric = f'lag_entries{{peer="{slot}"}}' in leader.get("/metrics", WAIT_S)
        assert has_metric == (member()["lag"] is not None)
        cluster.launch(slot)
        eventually(lambda: member()["lag"] == 0, "its lag is known")
