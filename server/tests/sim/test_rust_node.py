"""Tests the Rust node's evicted payloads in an order of events that seeds seldom have."""

from __future__ import annotations

from itertools import count
from random import Random

import pytest

pytest.importorskip("ticketing_rust_node", reason="the Rust node is not built; it needs cargo")

import ticketing_rust_node
from ticketing_server.cluster.entries import encode_noop
from ticketing_server.cluster.values import NodeSettings
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import founding_entry
from ticketing_server.raft.messages import BATCH, NOOP, Append, Entry, HardState
from ticketing_server.raft.saves import Save
from ticketing_server.table import batches
from ticketing_sim.disk import SimDirectory
from ticketing_sim.program import POLICY, SIZES, TIMING, WINDOWS

CLUSTER = Configuration(b"sixteen bytes ..", ((0, 1), (1, 8), (2, 9)), 3)


def noop(index: int, term: int) -> Entry:
    return Entry(index, term, NOOP, 0, encode_noop(Limits(), 0, 0, 1))


def batch(index: int, term: int) -> Entry:
    return Entry(index, term, BATCH, 0, batches.encode([batches.force_release(bytes(8), b"key")]))


def test_a_restarted_node_reads_no_entry_that_the_leader_has_replaced() -> None:
    """The new entry 4 is committed before it is synced, so the disk still has the old one."""
    directory = SimDirectory(Random(0))
    stored = (founding_entry(CLUSTER), noop(2, 2), batch(3, 2), batch(4, 2))
    first = ticketing_rust_node.Store.open(directory, count(1), SIZES).store
    first.write([Save(1, HardState(2, None), None, stored)])
    store = ticketing_rust_node.Store.open(directory, count(1), SIZES).store
    settings = NodeSettings(0, 3, 1, CLUSTER.cluster_id, False, (b"node:1",) * 3, 0)
    node = ticketing_rust_node.Node(settings, store, count(), 0, (TIMING, WINDOWS, POLICY), 0)

    node.step(Append(8, 1, 3, 3, 2, (noop(4, 3),), 4, 1), 0)
    node.end_turn(0, 0)
    ((name, wanted),) = node.apply(0)[1]
    assert (name, node.replica.index) == ("read_entries", 2)
    node.read_entries(*wanted, 1 << 18)
    node.end_turn(0, 0)
    node.apply(0)
    assert node.applied_after(2) == (batch(3, 2), noop(4, 3))
