"""Tests limits, inspect requests, labels and restricted secrets on nodes with a log."""

from typing import Any

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_sim.program import Program
from ticketing_spec.codec import decode_holders, encode

from tests.cluster.node_network import SECOND, Network, founded, granted
from tests.dispatcher.dispatcher_driver import SECRET, SPEC, Named, error, only

TEAM = b"the secret of a team"
LABEL = "請求 müller;go/1".encode()


def frame(name: str, request_id: int, key: bytes = b"k", **fields: Any) -> bytes:
    if name != "inspect":
        fields |= {"wait_ms": 0, "lease_ms": 60_000}
    return encode(SPEC, "client", name, {"request_id": request_id, "key": key, **fields})


def restrict(network: Network, prefix: bytes = b"team/") -> None:
    for host in network.hosts:
        secrets = (Named("test", SECRET), Named("team", TEAM, prefix))
        host.node.serving.configure(network.limits, secrets, network.now)
        host.turn()


@pytest.mark.parametrize("size", [1, 3])
def test_a_semaphore_and_its_labels_reach_every_node(node_kind: Program, size: int) -> None:
    network = founded(node_kind, size)
    leader = network.leader()
    peered, _ = leader.welcome(version=5, label=LABEL)
    asked = [frame("acquire_limited", number, limit=2) for number in (1, 2, 3)]
    leader.feed(peered, b"".join(asked) + frame("inspect", 4))
    network.settle()
    *acquired, (_, inspected) = peered.take()
    assert [name for name, _ in acquired] == ["granted", "granted", "timed_out"]
    assert [holder.label for holder in decode_holders(SPEC, inspected["oldest"])] == [LABEL] * 2
    network.assert_replicas_agree()
    assert all(host.node.table.counts().tickets == 2 for host in network.hosts)


@pytest.mark.parametrize("name", ["acquire_limited", "inspect"])
@pytest.mark.parametrize("old", [(), (2,)])
def test_a_version_4_connection_cannot_send_version_5_requests(
    node_kind: Program, name: str, old: tuple[int, ...]
) -> None:
    network = founded(node_kind, old=old)
    leader = network.leader()
    peered, _ = leader.welcome(version=4)
    leader.feed(peered, frame(name, 1, **({} if name == "inspect" else {"limit": 2})))
    network.settle()
    assert error(peered)[0] == c.ERROR_BAD_FRAME


@pytest.mark.parametrize("read_bytes", [1, 1000])
def test_nothing_new_is_logged_while_a_node_is_old(node_kind: Program, read_bytes: int) -> None:
    """REQ-UPGRADE-PENDING: the requests around a refused one go on."""
    network = founded(node_kind, old=(2,))
    leader = network.leader()
    peered, _ = leader.welcome(version=5, label=LABEL)
    data = frame("acquire", 1, b"a") + frame("acquire_limited", 2, limit=2)
    data += encode(SPEC, "client", "ping", {"echo": 7}) + frame("inspect", 3) + frame("acquire", 4)
    for at in range(0, len(data), read_bytes):
        leader.feed(peered, data[at : at + read_bytes])
    network.run(SECOND)
    replies = {f["request_id"]: f.get("code", name) for name, f in peered.take() if name != "ping"}
    pending = c.ERROR_UPGRADE_PENDING
    assert replies == {1: "granted", 2: pending, 3: pending, 4: "granted"}
    assert peered.close == "no"
    assert leader.node.serving.counters().errors[pending] == 2
    # The followers' tables have version 1, and raise an error for anything newer.
    network.assert_replicas_agree()


def test_a_restricted_secret_is_refused_while_a_node_is_old(node_kind: Program) -> None:
    """REQ-UPGRADE-RESTRICTED: a follower doesn't send it on to a leader that may be old."""
    network = founded(node_kind, old=(2,))
    restrict(network)
    for host in network.hosts:
        code, text = error(host.greet(secret=TEAM))
        assert (code, "upgraded" in text) == (c.ERROR_FORBIDDEN, True)


def test_a_node_that_does_not_know_the_table_version_admits_a_restricted_secret(
    node_kind: Program,
) -> None:
    network = Network(node_kind, size=3)
    restrict(network)
    assert network.hosts[0].welcome(secret=TEAM)[1]["role"] == c.ROLE_UNKNOWN


def test_every_node_applies_a_prefix_and_a_new_rule_ends_the_connection(node_kind: Program) -> None:
    """REQ-ACCESS-PREFIX, REQ-ACCESS-RELOAD: a follower without the prefix would grant the key."""
    network = founded(node_kind)
    restrict(network)
    leader = network.leader()
    peered, _ = leader.welcome(secret=TEAM)
    leader.feed(peered, frame("acquire", 1))
    network.settle()
    assert only(peered)[1]["code"] == c.ERROR_FORBIDDEN
    leader.feed(peered, frame("acquire", 2, b"team/k"))
    restrict(network, b"other/")
    network.settle()
    *answered, last = peered.take()
    granted(answered)
    assert (last, peered.close) == (
        ("leader", {"leader": network.addresses[leader.slot]}),
        "linger",
    )
    network.assert_replicas_agree()
    assert all(host.node.table.counts().tickets == 1 for host in network.hosts)
