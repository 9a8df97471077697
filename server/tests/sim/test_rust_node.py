"""Tests the Rust node's evicted payloads in an order of events that seeds seldom have."""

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

CLUSTER = Configuration(b"sixteen bytes ..", ((0, 1), (1, 8), (2, 9)), slots=3)


def noop(index: int, term: int) -> Entry:
    payload = encode_noop(Limits(), failover_grace_ms=0, token_floor=0, version=1)
    return Entry(index, term, NOOP, stamp=0, payload=payload)


def batch(index: int, term: int) -> Entry:
    payload = batches.encode([batches.force_release(bytes(8), b"key")])
    return Entry(index, term, BATCH, stamp=0, payload=payload)


def test_a_restarted_node_reads_no_entry_that_the_leader_has_replaced() -> None:
    """The new entry 4 is committed before it is synced, so the disk still has the old one."""
    directory = SimDirectory(Random(0))
    stored = (
        founding_entry(CLUSTER),
        noop(index=2, term=2),
        batch(index=3, term=2),
        batch(index=4, term=2),
    )
    first = ticketing_rust_node.Store.open(directory, count(1), SIZES).store
    first.write(
        [Save(number=1, hard_state=HardState(term=2, vote=None), snapshot=None, entries=stored)]
    )
    store = ticketing_rust_node.Store.open(directory, count(1), SIZES).store
    settings = NodeSettings(
        slot=0,
        slots=3,
        node_id=1,
        cluster_id=CLUSTER.cluster_id,
        is_durable_alone=False,
        addresses=(b"node:1",) * 3,
        failover_grace_ms=0,
    )
    node = ticketing_rust_node.Node(settings, store, count(), 0, (TIMING, WINDOWS, POLICY), 0)

    append = Append(
        sender=8,
        to=1,
        term=3,
        prev_index=3,
        prev_term=2,
        entries=(noop(index=4, term=3),),
        commit=4,
        round=1,
    )
    node.step(append, 0)
    node.end_turn(0, 0)
    ((name, wanted),) = node.apply(0)[1]
    assert (name, node.replica.index) == ("read_entries", 2)
    node.read_entries(*wanted, 1 << 18)
    node.end_turn(0, 0)
    node.apply(0)
    assert node.applied_after(2) == (batch(index=3, term=2), noop(index=4, term=3))
