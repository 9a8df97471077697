"""Tests that exactly one side stops when a cluster meets its successor."""

from __future__ import annotations

from itertools import product

import pytest
from ticketing_server.cluster.successor import must_stop
from ticketing_server.peers.messages import CardExtras, PeerHello
from ticketing_server.raft.succession import NO_SUCCESSION, Succession

OLD, NEW = b"o" * 16, b"n" * 16
UNUSED = Succession(NEW, pending=(OLD,))


def card(cluster_id: bytes, succession: Succession | None, is_alone: bool | None) -> PeerHello:
    extras = None if succession is None else CardExtras(0, succession, is_alone)
    return PeerHello(1, 0, cluster_id, False, b"", (1, 2), extras)


def files(one: PeerHello, other: PeerHello) -> list[str | None]:
    """Return the file with which each side stops, "" for none, or None if that side goes on."""
    return [stop and stop.file for stop in (must_stop(one, other), must_stop(other, one))]


@pytest.mark.parametrize(("old_is_alone", "new_is_alone"), list(product([False, True], repeat=2)))
def test_a_successor_in_use_stops_the_old_cluster(old_is_alone: bool, new_is_alone: bool) -> None:
    old, new = card(OLD, NO_SUCCESSION, old_is_alone), card(NEW, UNUSED.in_use(), new_is_alone)
    assert files(old, new) == ["stopped-replaced", None]


@pytest.mark.parametrize("old_is_alone", [False, True])
def test_an_unused_successor_gives_way(old_is_alone: bool) -> None:
    old, new = card(OLD, NO_SUCCESSION, old_is_alone), card(NEW, UNUSED, True)
    assert files(old, new) == [None, "stopped-gave-way"]


def test_a_successor_whose_second_voter_is_not_committed_waits() -> None:
    assert files(card(OLD, NO_SUCCESSION, False), card(NEW, UNUSED, False)) == [None, None]


@pytest.mark.parametrize("succession", [NO_SUCCESSION, UNUSED, UNUSED.in_use()])
def test_a_lone_node_records_nothing_for_an_older_release(succession: Succession) -> None:
    assert files(card(OLD, None, None), card(NEW, succession, True)) == [None, ""]
