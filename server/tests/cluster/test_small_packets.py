"""Tests clusters on links that pass heartbeats but no large entries, as with a wrong MTU."""

from __future__ import annotations

from dataclasses import replace
from itertools import count, pairwise

import pytest
from ticketing_server.raft.messages import Append, HeartbeatReply, InstallSnapshot
from ticketing_spec.codec import encode

from tests.cluster.node_network import MS, SECOND, Host, Network, founded
from tests.cluster.test_slow_disks import Disks
from tests.dispatcher.dispatcher_driver import SPEC

STEP_NS = 100 * MS
NUMBERS = count(1)


def narrow(network: Network, slots: set[int]) -> None:
    """Drop the large messages of the nodes in `slots`, which the caller may change later."""
    deliver = network._deliver

    def deliver_if_small(message) -> None:
        is_large = isinstance(message, InstallSnapshot) or (
            isinstance(message, Append) and sum(entry.size for entry in message.entries) > 1_400
        )
        if not (is_large and network.by_id[message.sender].slot in slots):
            deliver(message)

    network._deliver = deliver_if_small


def ask_for_much(host: Host):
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
                term, peered = raft.term, ask_for_much(host)
                found.append(network.now - began)
        network.run(STEP_NS)
        if peered and [name for name, _ in peered.take()].count("granted") == 30:
            return found, network.now - began
    return found, None


@pytest.mark.parametrize("size", [3, 5])
def test_a_leader_whose_entries_do_not_arrive_gives_way(size: int) -> None:
    network = founded(size)
    old = network.leader()
    narrow(network, {old.slot})
    _, granted_ns = follow_leaders(network, 3 * SECOND)
    assert granted_ns is not None
    assert network.leader() is not old
    network.agree()


def test_five_nodes_get_past_two_such_leaders() -> None:
    network = founded(5)
    slots = {network.leader().slot}
    narrow(network, slots)
    ask_for_much(network.leader())
    network.run(3 * SECOND)
    assert network.leader().slot not in slots
    slots.add(network.leader().slot)
    assert follow_leaders(network, 3 * SECOND)[1] is not None


def test_it_is_passed_over_in_later_elections_and_transfers() -> None:
    network = founded(5)
    old = network.leader()
    narrow(network, {old.slot})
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
def test_leadership_changes_once_a_minute_if_every_link_is_broken(size: int) -> None:
    network = founded(size)
    slots = set(range(size))
    narrow(network, slots)
    found, granted_ns = follow_leaders(network, 260 * SECOND)
    assert granted_ns is None
    # As many leaders as may fail in a cluster of this size are replaced at once.
    later = found[size // 2 :]
    assert len(later) >= 4
    assert all(second - first >= 60 * SECOND for first, second in pairwise(later))
    slots.clear()
    assert follow_leaders(network, SECOND)[1] is not None


def test_it_returns_after_a_growing_time_if_no_other_node_can_lead() -> None:
    network = founded()
    old = network.leader()
    network.crash(old.followers()[0])
    narrow(network, {old.slot})
    found, _ = follow_leaders(network, 160 * SECOND)
    first, second, third = (later - earlier for earlier, later in pairwise(found))
    assert 4 * SECOND < first < 8 * SECOND
    assert 64 * SECOND < second < third - 4 * SECOND


def test_one_follower_that_receives_nothing_does_not_depose_the_leader() -> None:
    network = founded()
    leader = network.leader()
    deaf, deliver = leader.followers()[0], network._deliver
    network._deliver = lambda m: (
        None if isinstance(m, Append) and m.to == deaf.node_id else deliver(m)
    )
    ask_for_much(leader)
    network.run(10 * SECOND)
    assert network.leader() is leader
    assert leader.node.raft.cut_off == [deaf.node_id]


def test_followers_whose_disks_hang_have_still_received_the_entries() -> None:
    network = founded()
    leader = network.leader()
    term = leader.node.raft.term
    disks = Disks(network, *(0 if host is leader else 12_000 for host in network.hosts))
    for _ in range(100):
        ask_for_much(leader)
        disks.run(STEP_NS)
    assert (network.leader(), leader.node.raft.term) == (leader, term)
    assert leader.node.raft.cut_off == []


def test_released_followers_do_not_say_what_they_received_and_are_not_suspected() -> None:
    network = founded()
    leader, deliver = network.leader(), network._deliver
    network._deliver = lambda m: deliver(
        replace(m, received=None) if isinstance(m, HeartbeatReply) else m
    )
    disks = Disks(network, *(0 if host is leader else 6_000 for host in network.hosts))
    peered, _ = leader.welcome()
    assert disks.grants(leader, peered, 1, 13 * SECOND)
    assert network.leader() is leader
