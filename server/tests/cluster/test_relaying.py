"""Tests for which clients a follower relays, and for how long."""

import pytest
from ticketing_server.cluster import relaying
from ticketing_server.cluster.redirects import Redirects
from ticketing_server.cluster.relaying import Relaying, host_of
from ticketing_sim.program import Program

from tests.cluster.marks import starts_no_node
from tests.cluster.node_network import MS, SECOND, Host, founded
from tests.cluster.workloads import connect_and_leave
from tests.programs.marks import only_python

LIMIT = 10_000


def relays(rules: Relaying, host: str, now_ns: int) -> bool:
    return rules.begin(host, clients=0, limit=LIMIT, now_ns=now_ns) is not None


@starts_no_node
@pytest.mark.parametrize(
    ("times_ms", "is_marked"),
    [
        pytest.param([0, 1000, 2000], True, id="two timeouts"),
        pytest.param(range(0, 700, 50), True, id="refused again and again"),
        pytest.param([0, 3000, 3050, 3100], False, id="one timeout behind a load balancer"),
        pytest.param(range(0, 650, 50), False, id="bad luck behind a load balancer"),
        pytest.param([0, 1000, 2000, 20_000], True, id="back after its relay has ended"),
        pytest.param([0, 1000, 2000, 77_000], False, id="back after it has been forgotten"),
        pytest.param([0, 9000, 18_000], False, id="now and then"),
    ],
)
def test_only_a_client_that_is_stuck_marks_its_host(times_ms: list[int], is_marked: bool) -> None:
    redirects = Redirects()
    for time_ms in times_ms:
        redirects.add(b"client", hello_number=2, now_ns=time_ms * MS, host="a")
    assert relays(redirects.relaying, "a", times_ms[-1] * MS) == is_marked
    assert not relays(redirects.relaying, "b", times_ms[-1] * MS)


@starts_no_node
def test_a_host_is_an_address_without_its_port() -> None:
    assert [host_of(it) for it in ("10.0.0.1:80", "[::1]:80")] == ["10.0.0.1", "[::1]"]


@starts_no_node
def test_relays_last_longer_with_each_mark_and_the_second_mark_reports_the_host() -> None:
    rules, now_ns = Relaying(), 0
    for number, lifetime_s in enumerate([15, 60, 300, 300]):
        assert rules.mark("a", now_ns) == (number > 0)
        assert rules.begin("a", clients=0, limit=LIMIT, now_ns=now_ns) == lifetime_s * SECOND
        now_ns += lifetime_s * SECOND
        rules.end("a", now_ns)
        assert (relays(rules, "a", now_ns), rules.cut_off(now_ns)) == (False, number > 0)
    assert rules.cut_off(now_ns + relaying.RETURN_NS) == 0
    assert not rules.mark("a", now_ns + relaying.MEMORY_NS)


@starts_no_node
def test_a_host_still_counts_as_cut_off_between_its_short_lived_clients() -> None:
    rules = Relaying()
    for now_ns in (0, 20 * SECOND):
        rules.mark("a", now_ns)
        assert relays(rules, "a", now_ns)
        rules.end("a", now_ns)
    assert [rules.cut_off(at_s * SECOND) for at_s in (21, 87, 88)] == [1, 1, 0]


@starts_no_node
def test_after_a_failover_only_known_hosts_are_marked_at_once() -> None:
    rules = Relaying()
    rules.record_leader(slot=0, term=1, now_ns=0)
    rules.mark("a", now_ns=0, client=b"one")
    rules.record_leader(slot=0, term=1, now_ns=0)
    assert relays(rules, "a", now_ns=0)
    assert [rules.was_stuck("a", client, now_ns=0) for client in (b"one", b"other")] == [
        True,
        False,
    ]
    rules.record_leader(slot=1, term=2, now_ns=0)
    assert not rules.was_stuck("a", b"one", now_ns=0)
    assert not relays(rules, "a", now_ns=0)
    for now_ns, is_settled in ((relaying.SETTLING_NS - 1, False), (relaying.SETTLING_NS, True)):
        assert not any(rules.mark(host, now_ns) for host in "ab")
        assert [relays(rules, host, now_ns) for host in "ab"] == [True, is_settled]


@only_python("It reads the Python node's private list of marked hosts.")
def test_a_crowd_that_struggles_after_a_failover_is_not_relayed(node_kind: Program) -> None:
    def is_marked(host: Host) -> bool:
        return bool(host.node.serving.redirects.relaying._hosts)

    network = founded(node_kind)
    old = network.leader()
    network.crash(old)
    network.run(SECOND)
    (follower,) = (host for host in network.leader().followers() if host is not old)
    connect_and_leave(follower, times=4, gap_ns=SECOND)
    assert not is_marked(follower)
    connect_and_leave(follower, times=3, gap_ns=SECOND, first_hello=5)
    assert is_marked(follower)


@starts_no_node
@pytest.mark.parametrize(
    ("clients", "limit", "failed_ms_ago", "expected"),
    [
        (0, 30, None, 10),
        (24, 30, None, 3),
        (0, LIMIT, None, 256),
        (0, LIMIT, 500, 0),
        (0, LIMIT, 600, 100),
    ],
)
def test_relays_and_dials_are_limited(
    clients: int, limit: int, failed_ms_ago: int | None, expected: int
) -> None:
    rules = Relaying()
    rules.mark("a", now_ns=0)
    if failed_ms_ago is not None:
        rules.dial_failed(now_ns=0)
    while rules.begin("a", clients, limit, (failed_ms_ago or 0) * MS):
        pass
    assert rules.relays == expected


@starts_no_node
def test_no_relay_begins_while_many_wait_for_the_leader() -> None:
    rules = Relaying()
    rules.mark("a", now_ns=0)
    assert [
        rules.begin("a", clients=0, limit=LIMIT, now_ns=0, opening=opening) for opening in (64, 63)
    ] == [None, 15 * SECOND]


@starts_no_node
def test_marks_use_bounded_memory_and_never_displace_a_relay() -> None:
    rules = Relaying()
    rules.mark("a", now_ns=0)
    assert relays(rules, "a", now_ns=0)
    for number in range(3 * relaying.IDLE_HOSTS_MAX):
        rules.mark(str(number), now_ns=0)
    assert len(rules._hosts) == relaying.IDLE_HOSTS_MAX + 1
    rules.mark("later", 1000 * SECOND)
    assert set(rules._hosts) == {"a", "later"}
