"""Tests clusters on links that pass heartbeats but no large entries, as with a wrong MTU."""

from dataclasses import replace
from itertools import count, pairwise

import pytest
from ticketing_server.raft.messages import Append, Heartbeat, HeartbeatReply, InstallSnapshot
from ticketing_sim.program import Program
from ticketing_spec.codec import encode

from tests.cluster.node_network import MS, SECOND, Host, Network, founded
from tests.cluster.peer_messages import LEADER, NODE, LeaderLog
from tests.cluster.scripted_host import ScriptedHost
from tests.cluster.slow_disks import SlowDisks
from tests.dispatcher.dispatcher_driver import SPEC

STEP_NS = 100 * MS
NUMBERS = count(1)


def drop_large_messages(network: Network, slots: set[int]) -> None:
    """Drop the large messages of the nodes in `slots`, which the caller may change later."""
    deliver = network._deliver

    def deliver_if_small(message) -> None:
        is_large = isinstance(message, InstallSnapshot) or (
            isinstance(message, Append) and sum(entry.size for entry in message.entries) > 1_400
        )
        if not (is_large and network.by_id[message.sender].slot in slots):
            deliver(message)

    network._deliver = deliver_if_small


def request_many_keys(host: Host):
    peered, _ = host.welcome(next(NUMBERS))
    requests = [
        {"request_id": n, "wait_ms": 0, "lease_ms": 60_000, "key": b"%0100d" % next(NUMBERS)}
        for n in range(1, 31)
    ]
    host.feed(peered, b"".join(encode(SPEC, "client", "acquire", fields) for fields in requests))
    return peered


def follow_leaders(network: Network, for_ns: int) -> tuple[list[int], int | None]:
    """Ask each leader for many keys. Return when each was found, and when one granted them."""
    began, found, term, peered = network.now, [], 0, None
    while network.now - began < for_ns:
        for host in network.hosts:
            raft = host.node.raft
            if host.slot not in network.down and raft.has_leader_lease and raft.term > term:
                term, peered = raft.term, request_many_keys(host)
                found.append(network.now - began)
        network.run(STEP_NS)
        if peered and [name for name, _ in peered.take()].count("granted") == 30:
            return found, network.now - began
    return found, None


@pytest.mark.parametrize("size", [3, 5])
def test_a_leader_whose_entries_do_not_arrive_gives_way(node_kind: Program, size: int) -> None:
    """Its heartbeats still arrive, so plain Raft would keep a leader that commits nothing."""
    network = founded(node_kind, size)
    old = network.leader()
    drop_large_messages(network, {old.slot})
    _, granted_ns = follow_leaders(network, 3 * SECOND)
    assert granted_ns is not None
    assert network.leader() is not old
    network.assert_replicas_agree()


def test_five_nodes_get_past_two_leaders_whose_entries_do_not_arrive(node_kind: Program) -> None:
    network = founded(node_kind, size=5)
    slots = {network.leader().slot}
    drop_large_messages(network, slots)
    request_many_keys(network.leader())
    network.run(3 * SECOND)
    assert network.leader().slot not in slots
    slots.add(network.leader().slot)
    assert follow_leaders(network, 3 * SECOND)[1] is not None


def test_a_leader_that_gave_way_is_passed_over_in_later_elections_and_transfers(
    node_kind: Program,
) -> None:
    network = founded(node_kind, size=5)
    old = network.leader()
    drop_large_messages(network, {old.slot})
    follow_leaders(network, 3 * SECOND)
    for _ in range(6):
        leader = network.leader()
        assert leader.node.transfer(None, network.now)
        leader.turn()
        network.run(SECOND)
        leader = network.leader()
        assert leader is not old
        network.crash(leader)
        network.run(2 * SECOND)
        assert network.leader() is not old
        network.start(leader)
        network.run(SECOND)


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 5])
def test_leadership_changes_once_a_minute_if_every_link_is_broken(
    node_kind: Program, size: int
) -> None:
    network = founded(node_kind, size)
    slots = set(range(size))
    drop_large_messages(network, slots)
    found, granted_ns = follow_leaders(network, 260 * SECOND)
    assert granted_ns is None
    # As many leaders as may fail in a cluster of this size are replaced at once.
    later = found[size // 2 :]
    assert len(later) >= 4
    assert all(second - first >= 60 * SECOND for first, second in pairwise(later))
    slots.clear()
    assert follow_leaders(network, SECOND)[1] is not None


def test_a_leader_that_gave_way_returns_with_back_off_if_no_other_node_can_lead(
    node_kind: Program,
) -> None:
    network = founded(node_kind)
    old = network.leader()
    network.crash(old.followers()[0])
    drop_large_messages(network, {old.slot})
    found, _ = follow_leaders(network, 160 * SECOND)
    first, second, third = (later - earlier for earlier, later in pairwise(found))
    assert 4 * SECOND < first < 8 * SECOND
    assert 64 * SECOND < second < third - 4 * SECOND


def test_one_follower_that_receives_nothing_does_not_depose_the_leader(node_kind: Program) -> None:
    network = founded(node_kind)
    leader = network.leader()
    deaf, deliver = leader.followers()[0], network._deliver
    network._deliver = lambda m: (
        None if isinstance(m, Append) and m.to == deaf.node_id else deliver(m)
    )
    request_many_keys(leader)
    network.run(10 * SECOND)
    assert network.leader() is leader
    assert leader.node.raft.cut_off == [deaf.node_id]


def test_followers_with_hung_disks_do_not_count_as_cut_off(node_kind: Program) -> None:
    network = founded(node_kind)
    leader = network.leader()
    term = leader.node.raft.term
    disks = SlowDisks(network, *(0 if host is leader else 12_000 for host in network.hosts))
    for _ in range(100):
        request_many_keys(leader)
        disks.run(STEP_NS)
    assert (network.leader(), leader.node.raft.term) == (leader, term)
    assert leader.node.raft.cut_off == []


def test_followers_that_report_no_progress_do_not_depose_the_leader(node_kind: Program) -> None:
    """A follower whose disk is full leaves its progress out of its replies."""
    network = founded(node_kind)
    leader, deliver = network.leader(), network._deliver
    network._deliver = lambda m: deliver(
        replace(m, received=None) if isinstance(m, HeartbeatReply) else m
    )
    disks = SlowDisks(network, *(0 if host is leader else 6_000 for host in network.hosts))
    peered, _ = leader.welcome()
    assert disks.grants(leader, peered, request_id=1, within_ns=13 * SECOND)
    assert network.leader() is leader


def test_a_follower_reports_that_a_long_message_is_still_arriving(node_kind: Program) -> None:
    """Otherwise, the leader would take a slow link for a broken one, and step down."""
    host = ScriptedHost(node_kind, log=LeaderLog().entries)
    heartbeat = Heartbeat(sender=LEADER, to=NODE, term=2, commit=0, round=1)
    host.receive(heartbeat)
    host.node.receiving(LEADER)
    host.receive(replace(heartbeat, round=2))
    assert [reply.is_receiving for reply in host.take_sent()] == [False, True]
