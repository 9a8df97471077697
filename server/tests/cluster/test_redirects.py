"""Tests that the nodes notice clients that can't reach the leader."""

import pytest
from ticketing_server.cluster.redirects import CLIENTS_MAX, Redirects
from ticketing_sim.program import Program

from tests.cluster.marks import starts_no_node
from tests.cluster.node_network import MS, SECOND, Host, founded
from tests.cluster.workloads import connect_and_leave
from tests.programs.marks import only_python


def returning(host: Host) -> int:
    return host.node.serving.redirects.returning(host.node.raft.now_ns)


@pytest.mark.parametrize("gap_s", [1, 7])
def test_a_follower_warns_once_a_minute_while_a_client_comes_back(
    node_kind: Program, gap_s: int
) -> None:
    network = founded(node_kind)
    follower = network.leader().followers()[0]
    connect_and_leave(follower, 60 // gap_s, gap_s * SECOND)
    assert (follower.events.count("client_returns"), returning(follower)) == (1, 1)
    connect_and_leave(follower, 30 // gap_s, gap_s * SECOND, first_hello=100)
    assert follower.events.count("client_returns") == 2
    network.run(9 * SECOND)
    assert returning(follower) == 0


@only_python("It reads an event's fields, and the Rust node has only log lines.")
def test_the_warning_names_the_leader_the_causes_and_the_way_out(node_kind: Program) -> None:
    network = founded(node_kind)
    leader = network.leader()
    follower = leader.followers()[0]
    connect_and_leave(follower, times=2, gap_ns=5 * SECOND)
    take = follower.node.serving.take_events
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(follower.node.serving, "take_events", list)
        follower.welcome(client=7, connection=3)
        seen = [event.fields for event in take() if event.name == "client_returns"]
    (fields,) = seen
    assert (fields["leader"], fields["client_id"]) == (network.addresses[leader.slot], 7)
    for words in ("firewall", "--advertise", "ticketing-admin transfer"):
        assert words in str(fields["text"])


@pytest.mark.parametrize(
    ("times", "gap_ms"),
    [(31, 50), (7, 1000), (5, 9000)],
    ids=["behind a load balancer", "scouts until the connection is dead", "now and then"],
)
def test_ordinary_visits_cause_no_warning(node_kind: Program, times: int, gap_ms: int) -> None:
    follower = founded(node_kind).leader().followers()[0]
    connect_and_leave(follower, times, gap_ms * MS)
    assert "client_returns" not in follower.events
    assert returning(follower) == 0


def test_visits_under_an_earlier_leader_do_not_count(node_kind: Program) -> None:
    network = founded(node_kind)
    old = network.leader()
    for host in old.followers():
        host.welcome(client=7, connection=1)
    network.run(5 * SECOND)
    for host in old.followers():
        host.welcome(client=7, connection=2)
    network.crash(old)
    network.run(5 * SECOND)
    (follower,) = (host for host in network.leader().followers() if host is not old)
    connect_and_leave(follower, times=3, gap_ns=SECOND, first_hello=3)
    assert "client_returns" not in follower.events


def test_only_new_clients_and_the_leaders_welcomes_are_counted(node_kind: Program) -> None:
    network = founded(node_kind)
    leader = network.leader()
    follower = leader.followers()[0]
    for host in (leader, follower):
        host.node.serving.close(host.open().number)
        host.greet(9, secret=b"wrong")
        connect_and_leave(host, times=3, gap_ns=MS)
    counts = [host.node.serving.redirects for host in (leader, follower)]
    assert [(each.new_clients, each.leader_welcomes) for each in counts] == [(0, 3), (1, 0)]

    network.isolate(follower)
    network.run(5 * SECOND)
    follower.welcome(client=8)
    assert follower.node.serving.redirects.new_clients == 1


@starts_no_node
def test_many_returning_clients_are_tracked_in_bounded_memory() -> None:
    redirects = Redirects()
    for second in range(11):
        for client in range(3 * CLIENTS_MAX):
            redirects.add(b"%d" % client, second + 1, second * SECOND)
    assert (len(redirects._visits), redirects.returning(10 * SECOND)) == (CLIENTS_MAX, 1024)
    redirects.add(b"later", hello_number=1, now_ns=20 * SECOND)
    assert len(redirects._visits) == 1
