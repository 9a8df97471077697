"""Tests that two followers let a crowd through before its leases end."""

import heapq
import random

import pytest
from ticketing_server.cluster.redirects import Redirects

from tests.cluster.marks import starts_no_node
from tests.cluster.node_network import MS, SECOND

pytestmark = starts_no_node

CLIENTS = 4000
LIMIT = 10_000
SPARE_NS = 14 * SECOND
"""A lease of 30 s has at least 20 s left, and a client needs 6 s to give up a silent connection."""


def run_crowd(hosts: int, silent_ns: int) -> tuple[int, set[int]]:
    """Let a crowd look for a leader that is silent for `silent_ns`.

    Return the longest time that a client had no connection, and the lifetimes of the relays.
    """
    followers, jitter = [Redirects(), Redirects()], random.Random(1)
    # The next attempt, the client, when its search began, its round, and the follower that relays.
    due = [(n * SECOND // CLIENTS, n, n * SECOND // CLIENTS, 0, -1) for n in range(CLIENTS)]
    longest_ns, lifetimes_ns = 0, set()
    while due:
        now_ns, client, since_ns, rounds, relayed_by = heapq.heappop(due)
        host = str(client % hosts)
        longest_ns = max(longest_ns, now_ns - since_ns)
        if relayed_by >= 0:
            followers[relayed_by].relaying.end(host, now_ns)
        if now_ns >= silent_ns:
            continue
        if rounds == 0:
            heapq.heappush(due, (now_ns + SECOND, client, since_ns, 1, -1))
            continue
        for slot, follower in enumerate(followers):
            if lifetime_ns := follower.relaying.begin(host, clients=0, limit=LIMIT, now_ns=now_ns):
                lifetimes_ns.add(lifetime_ns)
                heapq.heappush(due, (now_ns + lifetime_ns, client, now_ns + lifetime_ns, 0, slot))
                break
            follower.add(b"%d" % client, hello_number=2, now_ns=now_ns, host=host)
        else:
            back_off_ns = int(min(25 * MS << rounds, SECOND) * jitter.uniform(0.5, 1.5))
            heapq.heappush(due, (now_ns + back_off_ns + SECOND, client, since_ns, rounds + 1, -1))
    assert [follower.relaying.relays for follower in followers] == [0, 0]
    return longest_ns, lifetimes_ns


@pytest.mark.parametrize("hosts", [1, CLIENTS])
def test_a_crowd_that_is_cut_off_keeps_its_tickets(hosts: int) -> None:
    longest_ns, lifetimes_ns = run_crowd(hosts, 45 * SECOND)
    assert longest_ns < SPARE_NS
    assert lifetimes_ns == {15 * SECOND, 60 * SECOND}


def test_a_leader_that_was_only_busy_leaves_no_lasting_relay() -> None:
    assert run_crowd(1, 10 * SECOND)[1] == {15 * SECOND}
