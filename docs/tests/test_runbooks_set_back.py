"""Sets a node's directory back, lets it vote, and follows the pages on the harm that results."""

import re

import pytest
from alerting import Prometheus
from hosts import REFERENCE, Host, Setup, Site, eventually
from recovery_steps import HOUR_OF_TOKENS, JOIN, choose, files_of, pause_s
from runbooks import EMERGENCY, Reader, follows, on

pytestmark = pytest.mark.slow
CONFLICT = "disasters.md#if-the-leader-lacks-committed-entries"
DIFFER = "troubleshooting.md#replicas-differ"
RECOVER = "disasters.md#recover-from-a-difference"
REPLACE = "disasters.md#replace-the-nodes-that-differ"
ATTEMPTS = 10
GROW_LOG = """python -c '
import ticketing.sync

with ticketing.sync.connect() as client:
    for _ in range(500):
        client.acquire("busy").release()
'"""
"""Writes more entries than an idle leader does during a test."""


def stop_and_copy(*hosts: Host) -> None:
    for host in hosts:
        host.run("systemctl stop ticketing; tar -C /var/lib/ticketing -cf older.tar .")


def set_back(host: Host) -> None:
    host.run("find /var/lib/ticketing -mindepth 1 -delete; tar -C /var/lib/ticketing -xf older.tar")


def term_of(host: Host) -> int:
    return host.status()["node"]["term"]


@on(EMERGENCY, Setup(REFERENCE))
@follows(CONFLICT)
def test_the_node_with_the_complete_log_brings_its_tickets_back(site: Site, reader: Reader) -> None:
    a, b, c = site.cluster()
    stop_and_copy(b, c)
    site.start([a, b])
    site.take("held")
    eventually(lambda: a.status()["tickets"], "slot 0 has applied the grant")
    term = term_of(a)
    a.run("kill -STOP $(cat /var/lib/service/pid)")
    b.crash()
    set_back(b)

    def elect() -> bool:
        c.run("systemctl stop ticketing")
        b.run("systemctl stop ticketing")
        site.start([b, c])
        return term_of(b) > term

    assert any(elect() for _ in range(ATTEMPTS))
    token = site.take("from-the-wrong-leader", "--lease 1s")
    a.run("kill -CONT $(cat /var/lib/service/pid)")
    assert a.exit_code() == 4
    assert "the leader lacks log entries" in a.log

    stop, recover = reader.blocks(CONFLICT)
    join = reader.blocks(JOIN)[0].replace(c.name, a.name)
    reader.run(stop, b, c)
    for host in (a, b):
        choose(reader, host, token, grace="1s")
    # Neither step does harm on the wrong machine, or too early.
    assert "stopped-conflict" in reader.run(recover, b, code=2)
    reader.run(join, a, code=7)
    reader.run(recover, a)
    reader.run(join, b, c)
    assert files_of(a).isdisjoint({"retired", "stopped-conflict"})
    assert site.take() > token
    a.crash()
    assert site.is_refused("held")


@on(EMERGENCY, Setup(REFERENCE))
@follows(DIFFER, RECOVER)
def test_recovery_from_a_reused_term_protects_the_keys_of_both_sides(
    site: Site, reader: Reader
) -> None:
    a, b, c = hosts = site.cluster()
    prometheus = Prometheus(site, reader)
    # The history that gets lost must begin in a later term than both copies have.
    for host in (c, b, a):
        host.crash()
    stop_and_copy(b, c)
    site.start([a, b])
    site.client_host.run(GROW_LOG)
    site.take("forgotten", "--lease 1h")
    eventually(lambda: a.status()["tickets"], "slot 0 has applied the grant")
    term = term_of(a)
    a.run("kill -STOP $(cat /var/lib/service/pid)")

    def elect() -> bool:
        has_used_the_term = term_of(b) >= term
        for host in (b, c):
            if host.is_running:
                host.crash()
            if has_used_the_term:
                set_back(host)
        site.start([b, c])
        return term_of(b) == term

    assert any(elect() for _ in range(ATTEMPTS))
    highest = site.take("known", "--lease 1h") + HOUR_OF_TOKENS
    site.start_job()
    a.run("kill -CONT $(cat /var/lib/service/pid)")
    prometheus.expect("TicketingReplicasDiffer")

    (look,) = reader.blocks(DIFFER)
    (leader,) = (host for host in hosts if "is_leader 1" in reader.run(look, host))
    assert re.findall(r'peer="(\d)",result="different"} [1-9]', reader.run(look, leader)) == ["0"]
    assert leader.status()["node"]["applied"] < a.status()["node"]["applied"]
    assert "replicas_differ" in leader.log
    assert "leader_changed" in leader.log.rpartition(" has started")[2]

    stop, recover = reader.blocks(RECOVER)
    (join,) = reader.blocks(JOIN)
    others = [host for host in hosts if host is not leader]
    reader.run(stop, *others)
    choose(reader, leader, highest, grace="1h")
    (floor,) = re.findall(r"its tokens are above (\d+)", reader.run(recover, leader))
    assert int(floor) > highest
    assert site.is_paused("forgotten")
    reader.run(join.replace(c.name, leader.name), *others)
    site.use(hosts)
    site.expect_job()
    for host in hosts:
        eventually(lambda it=host: re.search(r'"same"} [1-9]', reader.run(look, it)), "it compares")
        assert not re.search(r'"different"} [1-9]', reader.run(look, host))

    leader.crash()
    assert site.is_paused("forgotten")
    assert pause_s(site) > 3_000
    tickets = site.leader().status()["tickets_listed"]
    assert sorted(ticket["keys"] for ticket in tickets) == [["job"], ["known"]]


@follows(DIFFER, REPLACE)
def test_a_replica_that_differs_raises_an_alert_and_is_replaced(site: Site, reader: Reader) -> None:
    a, b, c = hosts = site.cluster()
    # If only one copy had a new leader's first entry, Raft would see the conflict and overwrite the
    # other history. So the logs must be equal, and the leader must stop last.
    leader = site.leader()
    eventually(lambda: len({it.status()["node"]["applied"] for it in hosts}) == 1, "all logs agree")
    for host in sorted(hosts, key=lambda it: it is leader):
        host.crash()
    stop_and_copy(*hosts)

    def write_history(host: Host, *keys: str) -> tuple[int, int]:
        for each in hosts:
            if each.is_running:
                each.crash()
        set_back(host)
        set_back(b)
        site.start([host, b])
        for key in keys:
            site.take(key)
        return term_of(b), b.status()["node"]["applied"]

    def write_two_histories_of_one_term() -> bool:
        term, applied = write_history(a, "lost")
        if write_history(c, "held", "another")[0] != term:
            return False
        eventually(lambda: c.status()["node"]["applied"] > applied + 5, "this log is the longer")
        return True

    assert any(write_two_histories_of_one_term() for _ in range(ATTEMPTS))
    site.start(hosts)
    Prometheus(site, reader).expect("TicketingReplicasDiffer")
    assert "replicas_differ" in a.log
    (look,) = reader.blocks(DIFFER)
    (stop,) = reader.blocks(REPLACE)

    def peers(host: Host, result: str) -> list[str]:
        return re.findall(rf'peer="(\d)",result="{result}"}} [1-9]', reader.run(look, host))

    assert "is_leader 0" in reader.run(look, a)
    assert [peers(host, "different") for host in hosts] == [["1", "2"], ["0"], ["0"]]
    reader.run(stop, site.leader(), code=1)
    reader.run(stop, a)
    reader.run(*reader.blocks("nodes.md#replacing-a-node"), a)
    eventually(lambda: peers(a, "same") == ["1", "2"], "the new node is compared")
    assert not peers(a, "different")
    site.leader().crash()
    assert site.is_refused("held")
