"""Runs the clients with their real resolvers, against a cluster whose name servers fail."""

import time
from contextlib import closing

import pytest
from named_cluster import NAMES, PORTS, Clients, NamedCluster, records_in
from ticketing_conformance.adapters.languages import load_languages
from ticketing_conformance.cluster import network
from ticketing_conformance.polling import eventually

from tools.testing.name_server import NameServer
from tools.testing.private_network import add_filter, private_network

pytestmark = pytest.mark.slow
OLD, NEW = "127.0.1", "127.0.2"


@pytest.fixture
def resolv_conf(tmp_path):
    if reason := network.missing():
        pytest.skip(reason)
    (path := tmp_path / "resolv.conf").write_text("nameserver 127.0.0.2\n")
    with private_network(path):
        yield path


@pytest.fixture
def dns(resolv_conf):
    with closing(NameServer("127.0.0.2", records_in(OLD))) as server:
        yield server


@pytest.fixture
def cluster(dns, tmp_path):
    with closing(NamedCluster(tmp_path / "ours", "127.0.8")) as nodes:
        yield nodes


@pytest.fixture
def clients(dns):
    """All clients but C's, which blocks in each look-up."""
    languages = (it for it in load_languages().values() if it.name != "c")
    with closing(Clients(it for it in languages if not it.missing_toolchain())) as adapters:
        yield adapters


def open_and_settle(cluster, clients, dns, **options):
    """Open the clients, and wait for the look-ups that they make after a second."""
    clients.open(cluster.leader(), **options)
    time.sleep(1)
    eventually(lambda: all(dns.asked.count(name) >= len(clients.adapters) for name in NAMES))


def cut_power(cluster, dns):
    slot = cluster.leader()
    add_filter(f"ip daddr {{ {dns.records[NAMES[slot]]}, {cluster.peers[slot]} }} drop")
    add_filter(f"tcp sport {PORTS[slot]} drop")
    cluster.nodes[slot].kill()


@pytest.mark.parametrize("state", ["halved", "silent", "refusing", "first of two is silent"])
def test_a_default_lease_outlasts_the_leader_and_its_name_server(
    cluster, clients, dns, resolv_conf, state
):
    """REQ-NAMES-SLOW REQ-NAMES-FAILED REQ-NAMES-REFRESH"""
    with closing(NameServer("127.0.0.3", dns.records)):
        if state.startswith("first"):
            resolv_conf.write_text("nameserver 127.0.0.2\nnameserver 127.0.0.3\n")
        cluster.start()
        open_and_settle(cluster, clients, dns)
        clients.expect("acquire", "held", key=b"held", auto_extend=1)
        dns.state = state.split()[-1]
        cut_power(cluster, dns)
        clients.at_once("acquire", key=b"next", wait_ms=20_000)
        clients.expect("extend", ticket="held")


@pytest.mark.parametrize("state", ["silent", "refusing"])
def test_a_lease_of_five_seconds_outlasts_a_killed_leader(cluster, clients, dns, state):
    cluster.start()
    open_and_settle(cluster, clients, dns)
    clients.expect("acquire", "held", key=b"held", lease_ms=5000, auto_extend=1)
    dns.state = state
    cluster.nodes[cluster.leader()].kill()
    time.sleep(5)
    clients.expect("extend", ticket="held")


def test_a_default_lease_outlasts_a_restart_at_new_addresses(cluster, clients, dns):
    """REQ-NAMES-REFRESH: no attempt gets a background look-up's answer from the JVM's cache."""
    cluster.start(records_in(OLD).values())
    open_and_settle(cluster, clients, dns)
    clients.expect("acquire", "held", key=b"held", auto_extend=1)
    dialled = cluster.leader()
    cluster.close()
    dns.records = records_in(NEW)
    cluster.start(records_in(NEW).values())
    cluster.nodes[dialled].kill()  # The JVM still has its old address, so another node must lead.
    clients.at_once("acquire", key=b"next", wait_ms=15_000)
    clients.expect("extend", ticket="held")


def move_and_slow_down(dns):
    """Give the names new addresses. The old ones reset open connections, and ignore new ones."""
    dns.records, dns.delay_s = records_in(NEW), 0.4
    add_filter(f"ip daddr {OLD}.0/24 tcp flags syn drop")
    add_filter(f"ip daddr {OLD}.0/24 meta l4proto tcp reject with tcp reset")


@pytest.mark.parametrize("call", [{"wait_ms": 2000}, {"try": 1}], ids=["wait", "try"])
def test_a_short_call_finds_a_moved_cluster_with_slow_look_ups(cluster, clients, dns, call):
    """REQ-NAMES-LATE: tooz gives its try one second too."""
    cluster.start()
    open_and_settle(cluster, clients, dns, reply_timeout_ms=1000)
    clients.outlast_caches()
    move_and_slow_down(dns)
    clients.at_once("acquire", key=b"next", **call)


def test_close_releases_at_a_moved_cluster_with_slow_look_ups(cluster, clients, dns):
    """REQ-NAMES-LATE REQ-SHUT-OFFLINE"""
    cluster.start()
    open_and_settle(cluster, clients, dns, release_on_close=1)
    clients.outlast_caches()
    clients.expect("acquire", key=b"held")
    move_and_slow_down(dns)
    clients.at_once("close")
    assert cluster.nodes[cluster.leader()].holdings() == (0, 0)


def test_no_waiter_is_served_by_another_cluster_at_the_kept_addresses(
    cluster, clients, dns, tmp_path
):
    """REQ-NAMES-STRANGER REQ-SERVICE-MOVE"""
    cluster.start(records_in(OLD).values())
    open_and_settle(cluster, clients, dns)
    clients.outlast_caches()  # The client can't tell a cached answer from a fresh one.
    dns.state = "refusing"
    cluster.close()
    clients.expect("acquire", "waiter", key=b"next", detach=1)
    with closing(NamedCluster(tmp_path / "theirs", "127.0.9")) as strangers:
        strangers.start(records_in(OLD).values())
        strangers.leader()
        time.sleep(6)  # Longer than a client stays with a cluster that has no leader.
        cluster.start(records_in(NEW).values())
        dns.records, dns.state = records_in(NEW), "up"
        clients.expect("await", "waiter")
        assert sum(node.metric("ticketing_connections_closed_total") for node in strangers.nodes)
        assert sum(node.metric("ticketing_grants_total") for node in strangers.nodes) == 0
    assert cluster.nodes[cluster.leader()].holdings() == (len(clients.adapters), 0)


def test_a_short_program_looks_up_only_what_it_dials(cluster, dns):
    """REQ-NAMES-REFRESH"""
    cluster.start()
    leader = NAMES[cluster.leader()]
    for language in load_languages().values():
        if not language.missing_toolchain():
            with closing(Clients([language])) as client:
                dns.asked.clear()
                client.open()
                client.expect("close")
                assert client.adapters[language.name].stop() == 0
                assert dns.asked == list(dict.fromkeys([NAMES[0], leader])), language.name


def test_close_waits_for_no_look_up(cluster, clients, dns):
    """REQ-SHUT-ENDS: each look-up would take 10 s."""
    cluster.start()
    open_and_settle(cluster, clients, dns)
    dns.state = "silent"
    dns.asked.clear()
    cluster.close()
    eventually(lambda: len(dns.asked) >= len(clients.adapters), "the clients ask the name server")
    began = time.monotonic()
    clients.at_once("close")
    assert time.monotonic() - began < 5
