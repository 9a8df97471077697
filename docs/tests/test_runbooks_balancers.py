"""Follows the page on load balancers with real HAProxy and nginx, and then breaks the cluster."""

import json
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from alerting import Prometheus
from balanced_clients import CLIENTS as COUNT
from balancers import CLIENTS, ENDS_TLS, HAPROXY, NGINX, NODES, OWN_PORTS, PAGE, Balanced
from hosts import REFERENCE, Host, Setup, Site, eventually
from runbooks import Reader, follows, on

pytestmark = pytest.mark.slow
PROGRAM = Path(__file__).with_name("balanced_clients.py")
DOWN_S = 8
CUT_POWER = """nft 'table inet cut {
    chain input { type filter hook input priority -1; iifname eth0 drop; }
    chain output { type filter hook output priority -1; oifname eth0 drop; }
}'"""


def clients(site: Site, scenario: str) -> list[int]:
    return json.loads(site.client_host.run(f"python {PROGRAM} {scenario}").splitlines()[-1])


def serve_new_clients(site: Site, reader: Reader, balanced: Balanced) -> None:
    # Without connect_for, a timeout at the only endpoint fails a client. A timeout at any other
    # address shows in the firewalls' counters.
    assert len(clients(site, "new")) == COUNT
    (check,) = reader.blocks(CLIENTS)
    for _ in range(12):
        _, row, _ = reader.run(check, site.client_host).splitlines()
        assert {"locks.example:5225", "leader", "released"} <= set(row.split())
    assert balanced.bypasses() == 0
    assert not any("client_relayed" in node.log for node in balanced.nodes)


def fail_over(site: Site, fault: Callable[[], object]) -> list[int]:
    """Return the order of the waiters. The clients' program fails if a lease is lost."""
    ready = site.client_host.home / "ready"
    ready.unlink(missing_ok=True)
    with ThreadPoolExecutor() as pool:
        order = pool.submit(clients, site, "failover")
        eventually(lambda: ready.exists() or order.done(), "the clients hold and wait")
        fault()
        return order.result()


def restart(node: Host) -> None:
    node.run("systemctl start ticketing")
    node.wait_until_ready()


def outlast_failovers(site: Site, reader: Reader, program: str) -> None:
    balanced = Balanced(site, reader)
    assert "gone.example" in balanced.start(program, slip=("c.example", "gone.example"), code=1)
    balanced.start(program)
    if program == HAPROXY:
        process = "/proc/$(cat /run/haproxy.pid)"
        found = balanced.host.run(f"ps -C haproxy -o ruser=,user=,group=; readlink {process}/root")
        assert found.split() == ["haproxy", "haproxy", "haproxy", "/var/lib/haproxy"]
    serve_new_clients(site, reader, balanced)

    leader = site.leader()
    row = rf"(?m)^{balanced.nodes.index(leader)} +voter +leader .* locks.example:5225$"
    assert re.search(row, balanced.nodes[0].admin("status"))
    assert fail_over(site, leader.crash) == list(range(COUNT))
    restart(leader)

    leader = site.leader()
    assert sorted(fail_over(site, lambda: leader.run(CUT_POWER))) == list(range(COUNT))
    assert balanced.bypasses() == 0


@follows(PAGE, NODES, f"{PAGE}#haproxy", f"{PAGE}#why-these-settings", CLIENTS)
def test_clients_behind_haproxy_outlast_failovers(site: Site, reader: Reader) -> None:
    outlast_failovers(site, reader, HAPROXY)


@follows(PAGE, NODES, f"{PAGE}#nginx", f"{PAGE}#why-these-settings", CLIENTS)
def test_clients_behind_nginx_outlast_failovers(site: Site, reader: Reader) -> None:
    outlast_failovers(site, reader, NGINX)


@follows(NODES, OWN_PORTS)
def test_with_a_port_for_each_node_leases_outlast_a_power_cut(site: Site, reader: Reader) -> None:
    balanced = Balanced(site, reader, own_ports=True)
    balanced.forward_ports()
    _, check = reader.blocks(OWN_PORTS)
    _, *rows, _ = reader.run(check, site.client_host).splitlines()
    assert sorted("leader" in row.split() for row in rows) == [False, False, True], rows
    site.client_host.profile = check.splitlines()[0]

    leader = site.leader()
    assert sorted(fail_over(site, lambda: leader.run(CUT_POWER))) == list(range(COUNT))
    assert balanced.bypasses() == 0


@pytest.mark.parametrize("program", [HAPROXY, NGINX])
def test_a_rolling_restart_fails_no_job_and_fires_no_alert(
    site: Site, reader: Reader, program: str
) -> None:
    balanced = Balanced(site, reader)
    balanced.start(program)
    prometheus = Prometheus(site, reader)
    # The leader stops last, so that it hands over to a node that has only just returned.
    leader = site.leader()
    with ThreadPoolExecutor() as pool:
        jobs = pool.submit(clients, site, "jobs")
        try:
            for node in sorted(balanced.nodes, key=lambda node: node is leader):
                node.run("systemctl stop ticketing")
                time.sleep(DOWN_S)
                restart(node)
            prometheus.wait_for("sum(ticketing_raft_peer_up) == 6")
        finally:
            (site.client_host.home / "stop").touch()
        assert len(jobs.result()) > COUNT
    prometheus.wait_for_rules()
    # A busy test machine may keep these two pending.
    prometheus.wait_for('absent(ALERTS{alertname!~"TicketingDiskSlow|TicketingEventLoopSlow"})')
    assert not prometheus.fired()


@on(Setup(REFERENCE))
@follows(NODES, ENDS_TLS, CLIENTS)
def test_the_load_balancer_may_end_tls(site: Site, reader: Reader) -> None:
    balanced, client_host = Balanced(site, reader, ends_tls=True), site.client_host
    (check,) = reader.blocks(CLIENTS)
    for program in (HAPROXY, NGINX):
        balanced.start(program)
        assert len(clients(site, "new")) == COUNT
        reader.run(check, client_host)
        client_host.run("TICKETING_SECRET_FILE=secrets/admin-secret ticketing check", code=77)
        balanced.stop()

    # Without a method, HAProxy probes with OPTIONS. Three failed probes would take a node out.
    balanced.start(HAPROXY, slip=("httpchk GET", "httpchk"))
    time.sleep(3)
    reader.run(check, client_host)
    balanced.stop()

    # No follower relays for a client that the load balancer never takes to the leader.
    leader = site.leader().folder.name
    balanced.start(HAPROXY, slip=(f"server {leader} ", "# "))
    assert "must use round robin and reach every node" in reader.run(check, client_host, code=69)
    assert "ConnectionFailedError" in client_host.run(f"python {PROGRAM} new", code=1)
