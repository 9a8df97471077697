"""Tests `ticketing_oldest_ticket_age_seconds` on both servers, and in every mode.

Each age is compared with the test's own clock readings around the grant and around the scrape.
"""

import time
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server.testing import free_ports

from tests.programs.durable_servers import durable
from tests.programs.marks import only_python
from tests.programs.servers import Server, gauge, running_cluster

pytestmark = pytest.mark.slow

HELD_S = 0.2


def age_s(server: Server) -> float:
    return gauge(server, "oldest_ticket_age_seconds")


def test_the_age_counts_from_the_grant_of_the_oldest_ticket(
    program: list[str], mode: dict[str, str]
) -> None:
    check_age(program, **mode)


@only_python("ticketingd has one lock table.")
def test_the_python_table_agrees(program: list[str]) -> None:
    check_age(program, engine="python")


def check_age(program: list[str], **settings: str) -> None:
    with Server(program, **settings) as server, ticketing.sync.connect(server.url) as client:
        assert age_s(server) == 0
        old = client.acquire("old")
        time.sleep(HELD_S)
        asked_s = time.monotonic()
        young = client.acquire("young")
        old.extend(60.0)
        assert age_s(server) >= HELD_S
        old.release()
        assert 0 < age_s(server) <= time.monotonic() - asked_s
        young.release()
        assert age_s(server) == 0


def test_the_age_survives_a_restart_without_the_downtime(
    program: list[str], tmp_path: Path
) -> None:
    listen = f"127.0.0.1:{free_ports(1)[0]}"
    with (
        durable(program, tmp_path, listen=listen) as server,
        ticketing.sync.connect(server.url, lease=600.0) as client,
    ):
        asked_s = time.monotonic()
        ticket = client.acquire("key")
        time.sleep(HELD_S)
        ticket.extend(600.0)
        server.kill()
        time.sleep(HELD_S)
        server.start()
        ticket.extend(600.0)
        assert HELD_S <= age_s(server) <= time.monotonic() - asked_s - HELD_S


def test_the_age_survives_a_failover(program: list[str]) -> None:
    with (
        running_cluster(program) as cluster,
        ticketing.sync.connect(cluster.url, lease=600.0) as client,
    ):
        ticket = client.acquire("key")
        time.sleep(HELD_S)
        ticket.extend(600.0)
        leader = cluster.leader()
        before_s = age_s(cluster.nodes[leader])
        ticket.extend(600.0)
        cluster.kill(leader)
        ticket.extend(600.0)
        assert age_s(cluster.nodes[cluster.leader()]) >= before_s >= HELD_S
