"""Tests how a cluster serves clients that use protocol version 3.

These clients stay connected when the leader changes.
"""

from typing import Any

from ticketing_server.cluster.leadership import UNKNOWN_SLOT
from ticketing_server.cluster.serving import fingerprint
from ticketing_server.protocol import constants_v3_gen as v3
from ticketing_server.raft.messages import Append
from ticketing_sim.program import Program
from ticketing_spec import load_spec
from ticketing_spec.codec import decode, encode, mac, split

from tests.cluster.marks import uses_version_3
from tests.cluster.node_network import MS, SECOND, Host, founded
from tests.dispatcher.dispatcher_driver import SECRET

pytestmark = uses_version_3

SPEC = load_spec("version3")


class Version3Client:
    """A version 3 connection that a test controls directly. It records the node's output."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.data = b""
        self.sent = 0
        self.close = "no"
        self.number = host.adopt(self)
        host.node.serving.open(
            self.number, host.peer(is_version_3=True), self.number.to_bytes(2, "big") * 16, host.now
        )
        host.turn()
        greeting, self.data = self.data, b""
        assert greeting[8:12] == bytes((0, 3, v3.MODE_CLUSTER, host.slot))
        fields = {"fingerprint": fingerprint(host.node.cluster_id)}
        self.feed(mac(SPEC, SECRET, greeting, fields))
        assert self.data == b"\1"
        self.data = b""

    def got(self, output: Any) -> None:
        self.data += output.data
        assert self.close == "no"
        self.close = output.close

    def feed(self, data: bytes) -> None:
        self.host.node.serving.feed(self.number, data, self.host.now)
        self.host.turn()

    def acquire(self, request_id: int, key: bytes = b"k", wait_s: int = 0) -> None:
        fields = {"request_id": request_id, "wait_s": wait_s, "lease_s": 60, "key": key}
        self.feed(encode(SPEC, "client", "acquire", fields))

    def take(self) -> list[tuple[str, dict[str, Any]]]:
        frames, rest = split(SPEC, "server", self.data)
        assert not rest
        self.data = b""
        return [decode(SPEC, "server", frame) for frame in frames]


def test_a_follower_answers_with_moved(node_kind: Program) -> None:
    """REQ-V3-MOVED: a follower redirects a request by replying with the leader's slot."""
    network = founded(node_kind)
    leader = network.leader()
    client = Version3Client(leader.followers()[0])
    client.acquire(5)
    assert client.take() == [("moved", {"request_id": 5, "slot": leader.slot})]
    assert client.close == "no"


def test_the_leader_serves_through_the_log(node_kind: Program) -> None:
    network = founded(node_kind)
    leader = network.leader()
    client = Version3Client(leader)
    client.acquire(1)
    client.acquire(1, key=b"other")
    network.settle()
    (_, one), (_, two) = client.take()
    assert one["request_id"] == two["request_id"] == 1
    fields = {"request_id": 2, "token": one["token"], "keys": [b"k", b"other"]}
    client.feed(encode(SPEC, "client", "release_set", fields))
    network.settle()
    assert client.take() == [("error", {"request_id": 2, "code": v3.ERROR_GROUP_MISMATCH})]
    network.assert_replicas_agree()


def test_a_deposed_leader_answers_pending_requests_with_indeterminate(node_kind: Program) -> None:
    """REQ-V3-LEAD: a deposed leader reports that pending requests have unknown outcomes.

    It sends an `I` frame for each such request, followed by a leader (`L`) frame. The connection
    stays open.
    """
    network = founded(node_kind)
    old = network.leader()
    holder, client = Version3Client(old), Version3Client(old)
    holder.acquire(1)
    client.acquire(1, wait_s=200)
    network.settle()
    holder.take()
    assert client.take() == []
    network.isolate(old, is_noticed=False)
    client.acquire(2, key=b"x")
    network.run(2 * SECOND)
    assert client.take() == [
        ("indeterminate", {"request_id": 1}),
        ("indeterminate", {"request_id": 2}),
        ("leader", {"slot": UNKNOWN_SLOT}),
    ]
    client.acquire(3)
    assert client.take() == [("moved", {"request_id": 3, "slot": UNKNOWN_SLOT})]
    network.heal()
    network.run(SECOND)
    new = network.leader()
    assert client.take() == [("leader", {"slot": new.slot})]
    client.acquire(4)
    assert client.take() == [("moved", {"request_id": 4, "slot": new.slot})]
    assert client.close == "no"
    network.assert_replicas_agree()
    # The version 3 client's waiter was removed when the term ended.
    assert (
        new.node.serving.counters().waiters_attached
        == new.node.serving.counters().waiters_held_back
        == 0
    )


def test_an_open_connection_is_served_once_its_node_is_elected(node_kind: Program) -> None:
    network = founded(node_kind)
    old = network.leader()
    target = old.followers()[1]
    client = Version3Client(target)
    assert old.node.transfer(target.slot, network.now)
    old.turn()
    network.run(SECOND)
    assert client.take() == [("leader", {"slot": target.slot})]
    client.acquire(1)
    network.settle()
    assert [name for name, _ in client.take()] == ["granted"]
    old_node = network.leader()
    assert target is old_node
    assert target.node.transfer(old.slot, network.now)
    target.turn()
    network.run(SECOND)
    assert [name for name, _ in client.take()][-1] == "leader"
    network.run(100 * MS)
    network.assert_replicas_agree()


def test_a_drain_answers_proposed_requests_and_refuses_waiters(node_kind: Program) -> None:
    network = founded(node_kind)
    leader = network.leader()
    holder, client = Version3Client(leader), Version3Client(leader)
    holder.acquire(1)
    network.settle()
    holder.take()
    client.acquire(1, wait_s=200)
    client.acquire(2, key=b"x")
    leader.node.serving.drain(network.now)
    leader.turn()
    assert client.take() == []
    network.settle()
    assert [(name, fields["request_id"]) for name, fields in client.take()] == [
        ("granted", 2),
        ("error", 1),
    ]
    assert client.close == "linger"


def test_a_request_refused_as_the_leader_steps_down_is_not_also_indeterminate(
    node_kind: Program,
) -> None:
    """REQ-V3-LEAD covers only unanswered requests. This one would otherwise get two replies."""
    network = founded(node_kind)
    old = network.leader()
    client = Version3Client(old)
    client.acquire(1, wait_s=200)
    network.settle()
    client.take()
    fields = {"request_id": 2, "wait_s": 0, "lease_s": 60, "key": b"k"}
    data = encode(SPEC, "client", "acquire", fields)
    # A request for a lease above the maximum is rejected immediately.
    old.node.serving.feed(client.number, data[:12] + b"\xff" + data[13:], network.now)
    waits = encode(SPEC, "client", "acquire", {**fields, "request_id": 3})
    old.node.serving.feed(client.number, waits, network.now)
    network.now += 2 * SECOND
    old.turn()
    assert client.take() == [
        ("error", {"request_id": 2, "code": v3.ERROR_BAD_LEASE}),
        ("indeterminate", {"request_id": 3}),
        ("leader", {"slot": UNKNOWN_SLOT}),
    ]


def test_a_half_closed_connection_gets_its_committed_grant_when_the_leader_steps_down(
    node_kind: Program,
) -> None:
    network = founded(node_kind)
    old = network.leader()
    client = Version3Client(old)
    network.settle()
    client.acquire(1)
    # The connection closes, but the log entry recording the disconnect is lost.
    old.node.serving.eof(client.number)
    old.turn()
    end = old.node.raft.log.last_index
    network.messages = [
        message
        for message in network.messages
        if not (isinstance(message, Append) and message.entries[-1].index == end)
    ]
    network.settle()
    assert old.node.replica.index == end - 1
    assert client.take() == []
    network.isolate(old, is_noticed=False)
    network.run(2 * SECOND)
    assert [name for name, _ in client.take()] == ["granted"]
    assert client.close == "linger"
