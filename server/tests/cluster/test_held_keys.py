"""Tests what a leader refuses outside its table, to stay within `--max-memory` or its cap."""

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_sim.program import Program
from ticketing_spec.codec import encode

from tests.cluster.node_network import FOREVER, SECOND, Host, Network, founded, granted
from tests.dispatcher.dispatcher_driver import SECRET, SPEC, Named, Peered


def wait_for(number: int, *keys: bytes) -> bytes:
    fields = {"request_id": number, "wait_ms": FOREVER, "lease_ms": 600_000, "keys": list(keys)}
    return encode(SPEC, "client", "acquire_set", fields)


def replies(network: Network, peered: Peered) -> list[tuple[str, int]]:
    network.settle()
    return [(name, fields["request_id"]) for name, fields in peered.take()]


def overfull(node_kind: Program, size: int) -> tuple[Network, Host, Peered, int]:
    """Return a cluster whose client holds `a`, `b` and `c`, although the limit is two keys."""
    network = founded(node_kind, size, Limits(held_keys=2))
    host = network.leader()
    peered, _ = host.welcome(client=1)
    host.request(peered, "acquire", request_id=1, wait_ms=0, lease_ms=600_000, key=b"a")
    network.settle()
    token = granted(peered.take())
    host.feed(peered, wait_for(2, b"a", b"b", b"c") + wait_for(3, b"c", b"d"))
    host.request(peered, "release", request_id=4, token=token, key=b"a")
    network.settle()
    token = dict(peered.take())["granted"]["token"]
    host.node.serving.check_held_keys()
    return network, host, peered, token


@pytest.mark.parametrize("size", [1, 3])
def test_only_a_set_with_a_new_key_is_refused(node_kind: Program, size: int) -> None:
    network, host, peered, _ = overfull(node_kind, size)
    host.feed(peered, wait_for(5, b"a", b"d") + wait_for(6, b"a", b"new") + wait_for(7, b"b", b"c"))
    assert replies(network, peered) == [("overloaded", 6)]
    assert host.node.table.waiting_sets == 3
    assert "limit_reached" in host.events


def test_resent_requests_pass_after_a_failover(node_kind: Program) -> None:
    """REQ-ACQUIRE-HELD, REQ-ACQUIRE-WAITS: a full table costs nobody a ticket or a place."""
    network, old, _, token = overfull(node_kind, size=3)
    assert old.node.transfer(None, network.now)
    old.turn()
    network.run(SECOND)
    host = network.leader()
    assert host is not old
    host.node.serving.check_held_keys()
    peered, _ = host.welcome(client=1, connection=2)
    host.feed(peered, wait_for(2, b"a", b"b", b"c") + wait_for(3, b"c", b"d"))
    network.settle()
    assert granted(peered.take()) == token
    host.feed(peered, wait_for(5, b"a", b"new"))
    assert replies(network, peered) == [("overloaded", 5)]
    assert host.node.table.counts().attached == 1


def test_sets_are_admitted_as_soon_as_the_keys_fit_again(node_kind: Program) -> None:
    network, host, peered, token = overfull(node_kind, size=1)
    host.request(peered, "release", request_id=5, token=token, key=b"a")
    assert sorted(replies(network, peered)) == [("granted", 3), ("released", 5)]
    host.feed(peered, wait_for(6, b"c", b"new"))
    assert replies(network, peered) == []
    assert host.node.table.waiting_sets == 1


def test_a_refusal_does_not_reveal_whether_another_teams_key_is_in_use(node_kind: Program) -> None:
    """REQ-ACCESS-PREFIX: the held key and the new one get the same reply."""
    network, host, _, _ = overfull(node_kind, size=1)
    secrets = (Named("test", SECRET), Named("team", b"a team's secret", prefix=b"team/"))
    host.node.serving.configure(network.limits, secrets, network.now)
    peered, _ = host.welcome(client=2, secret=secrets[1].value)
    host.feed(peered, wait_for(1, b"a", b"b") + wait_for(2, b"a", b"new"))
    network.settle()
    assert [fields.get("code") for _, fields in peered.take()] == [c.ERROR_FORBIDDEN] * 2


def share(number: int, key: bytes) -> bytes:
    fields = {"request_id": number, "wait_ms": 0, "lease_ms": 600_000, "limit": 2, "key": key}
    return encode(SPEC, "client", "acquire_limited", fields)


def too_heavy(node_kind: Program) -> tuple[Network, Host, Peered]:
    """Return a cluster whose client shares `a` and waits for `a` and `b`, which weighs too much."""
    network = founded(node_kind, 3, Limits(weight=3))
    host = network.leader()
    peered, _ = host.welcome(client=1, version=5)
    host.feed(peered, share(1, b"a") + wait_for(2, b"a", b"b"))
    assert replies(network, peered) == [("granted", 1)]
    return network, host, peered


def test_a_heavy_table_takes_only_waiters_for_one_key(node_kind: Program) -> None:
    network, host, peered = too_heavy(node_kind)
    host.feed(peered, share(3, b"a") + wait_for(4, b"a", b"b"))
    host.request(peered, "acquire", request_id=5, wait_ms=0, lease_ms=1_000, key=b"new")
    host.request(peered, "acquire", request_id=6, wait_ms=FOREVER, lease_ms=1_000, key=b"a")
    assert replies(network, peered) == [("overloaded", 3), ("overloaded", 4), ("overloaded", 5)]
    assert host.node.table.counts().attached == 2
    host.request(peered, "cancel", request_id=7, acquire_id=2, key=b"a")
    replies(network, peered)
    host.feed(peered, share(8, b"new"))
    assert replies(network, peered) == [("granted", 8)]


def test_a_heavy_table_takes_resent_requests(node_kind: Program) -> None:
    """REQ-ACQUIRE-HELD, REQ-ACQUIRE-WAITS: a cap on memory costs nobody a ticket or a place."""
    network, host, _ = too_heavy(node_kind)
    peered, _ = host.welcome(client=1, connection=2, version=5)
    host.feed(peered, share(1, b"a") + wait_for(2, b"a", b"b"))
    assert replies(network, peered) == [("granted", 1)]
    assert host.node.table.counts().attached == 1


def test_a_connection_is_read_once_its_clients_earlier_requests_are_applied(
    node_kind: Program,
) -> None:
    """REQ-ACQUIRE-HELD: until then, a resent request looks like a new one, and could be refused."""
    network = founded(node_kind, 3, Limits(weight=3))
    host = network.leader()
    old, _ = host.welcome(client=1, version=5)
    host.feed(old, share(1, b"a") + share(2, b"b"))
    network.settle()
    host.feed(old, share(1, b"a"))
    resending, _ = host.welcome(client=1, connection=2, version=5)
    newcomer, _ = host.welcome(client=2, version=5)
    assert host.node.serving.part_bytes(newcomer.number)
    assert not host.node.serving.part_bytes(resending.number)
    network.settle()
    host.feed(resending, share(1, b"a") + share(2, b"b") + share(3, b"c"))
    assert host.node.serving.part_bytes(resending.number)
    assert replies(network, resending) == [("overloaded", 3), ("granted", 1), ("granted", 2)]


def test_waiting_sets_leave_a_quarter_of_the_room_to_others(node_kind: Program) -> None:
    network = founded(node_kind, 3, Limits(weight=22))
    host = network.leader()
    peered, _ = host.welcome(client=1, version=5)
    host.feed(peered, wait_for(1, b"a", *(b"k%d" % number for number in range(9))))
    assert replies(network, peered) == [("granted", 1)]
    waiting = b"".join(wait_for(number, b"a", b"b") for number in range(2, 6))
    host.feed(peered, waiting)
    assert replies(network, peered) == []
    host.feed(peered, wait_for(6, b"a", b"c"))
    host.request(peered, "acquire_set", request_id=8, wait_ms=0, lease_ms=1_000, keys=[b"a", b"c"])
    assert replies(network, peered) == [("overloaded", 6), ("timed_out", 8)]
    peered, _ = host.welcome(client=1, connection=2, version=5)
    host.feed(peered, waiting + wait_for(7, b"d", b"e"))
    assert replies(network, peered) == [("granted", 7)]
    assert host.node.table.counts().attached == 4
