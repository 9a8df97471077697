"""Tests that a follower which applies entries slowly holds its leader back."""

import pytest
from ticketing_server.cluster import backlog
from ticketing_server.raft.timing import Windows
from ticketing_sim.program import Program
from ticketing_spec.codec import encode

from tests.cluster.marks import patches_the_server
from tests.cluster.node_network import MS, SECOND, founded
from tests.dispatcher.dispatcher_driver import SPEC

pytestmark = patches_the_server

LIMIT = 20_000
WINDOW = 10_000


def test_a_slow_followers_backlog_is_bounded_and_it_catches_up(
    node_kind: Program,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A follower with too much to apply stops acknowledging, or it would run out of memory."""
    monkeypatch.setattr(backlog, "BYTES_MAX", LIMIT)
    monkeypatch.setattr(
        "ticketing_server.raft.core.Windows", lambda: Windows(append_bytes=2_000, bytes=WINDOW)
    )
    network = founded(node_kind)
    leader = network.leader()
    slow, term = leader.followers()[0], leader.node.raft.term
    peered, _ = leader.welcome()
    with monkeypatch.context() as patch:
        patch.setattr(slow.node._turns, "_may_apply", lambda: False)
        for batch in range(200):
            keys = [b"%0100d" % (batch * 10 + n) for n in range(10)]
            fields = [
                {"request_id": int(k), "wait_ms": 0, "lease_ms": 60_000, "key": k} for k in keys
            ]
            leader.feed(peered, b"".join(encode(SPEC, "client", "acquire", it) for it in fields))
            network.run(10 * MS)
        assert [name for name, _ in peered.take()] == ["granted"] * 2_000
        unapplied = slow.node.raft.log.slice(slow.node.replica.index + 1)
        assert LIMIT < sum(entry.size for entry in unapplied) <= LIMIT + 2 * WINDOW
    network.run(SECOND)
    network.assert_replicas_agree()
    assert network.leader().node.raft.term == term
