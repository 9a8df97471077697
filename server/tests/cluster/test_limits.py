"""Tests how much input a node accepts at once, and what it does when its disk is full."""

from __future__ import annotations

import pytest
from ticketing_server.cluster import node, proposals
from ticketing_server.cluster.entries import BYTES_MAX, REQUESTS_MAX
from ticketing_server.cluster.serving import OUTSTANDING_MAX
from ticketing_server.raft.messages import Entry
from ticketing_spec.codec import encode

from tests.cluster.node_network import FOREVER, MS, SECOND, Host, Network, founded, granted
from tests.dispatcher.dispatcher_driver import SPEC, Peered


def alone() -> tuple[Network, Host]:
    network = Network(1)
    network.connect()
    network.run(6 * SECOND)
    return network, network.hosts[0]


def requests(first: int, count: int) -> bytes:
    fields = {"wait_ms": 0, "lease_ms": 60_000}
    return b"".join(
        encode(SPEC, "client", "acquire", {"request_id": number, "key": b"k%d" % number, **fields})
        for number in range(first, first + count)
    )


def unsynced(host: Host) -> list[Entry]:
    return [entry for save, _ in host.unsynced for entry in save.entries]


@pytest.mark.parametrize(
    ("first", "count", "delay_ns", "in_flight"),
    [
        (1, 3, 0, 2),
        (9, 3, 0, 1),
        (9, proposals.BATCHING_WORK_MAX, 0, 2),
        (9, 3, proposals.BATCH_DELAY_NS, 2),
    ],
    ids=["almost idle", "light load", "heavy load", "slow disk"],
)
def test_only_a_light_load_waits_for_a_recent_entry(
    first: int, count: int, delay_ns: int, in_flight: int
) -> None:
    network, host = alone()
    peered, _ = host.welcome(client=1)
    network.settle()
    host.syncs = False
    host.feed(peered, requests(1, first))
    network.now += delay_ns
    host.feed(peered, requests(first + 1, count))
    assert len(unsynced(host)) == in_flight
    host.sync()
    host.syncs = True
    network.settle()
    assert [name for name, _ in peered.take()] == ["granted"] * (first + count)


def test_two_entries_are_unsynced_and_what_comes_meanwhile_is_the_next() -> None:
    network, host = alone()
    peered, _ = host.welcome(client=1)
    network.settle()
    host.syncs = False
    for number in range(1, 8):
        host.feed(peered, requests(number, 1))
        assert host.node.serving.reads_clients
    first = unsynced(host)
    assert len(first) == 2
    assert host.node.cluster_status().pending == 5 + 2
    host.sync()
    assert [fields["request_id"] for _, fields in peered.take()] == [1, 2]
    second = unsynced(host)
    # All five requests are batched into one entry.
    assert len(second) == 1
    host.sync()
    assert [fields["request_id"] for _, fields in peered.take()] == [3, 4, 5, 6, 7]


def test_time_waits_for_the_disk_too() -> None:
    """Lease expiry is postponed while two log entries are waiting to be synced to disk."""
    network, host = alone()
    peered, _ = host.welcome(client=1)
    fields = {"request_id": 1, "wait_ms": 0, "lease_ms": 500, "key": b"k"}
    host.request(peered, "acquire", **fields)
    network.settle()
    token = granted(peered.take())
    host.syncs = False
    for number in (2, 3):
        host.feed(peered, requests(number, 1))
    network.run(2 * SECOND)
    assert len(unsynced(host)) == 2
    assert peered.take() == []
    host.syncs = True
    host.turn()
    network.settle()
    assert ("dropped", {"token": token, "reason": 1}) in peered.take()


def test_nothing_is_read_while_a_whole_entry_waits() -> None:
    network, host = alone()
    peered, _ = host.welcome(client=1)
    network.settle()
    host.syncs = False
    host.feed(peered, requests(1, 1))
    host.feed(peered, requests(2, 1))
    host.feed(peered, requests(3, REQUESTS_MAX - 1))
    assert host.node.serving.reads_clients
    host.feed(peered, requests(REQUESTS_MAX + 2, 1))
    assert not host.node.serving.reads_clients
    # A client does not count as idle while the server is not reading from it.
    network.run(60 * SECOND)
    assert peered.close == "no"
    host.syncs = True
    host.turn()
    network.settle()
    assert host.node.serving.reads_clients
    assert [name for name, _ in peered.take()].count("granted") == REQUESTS_MAX + 2


@pytest.mark.parametrize("count", [OUTSTANDING_MAX, REQUESTS_MAX - 1])
def test_a_connection_with_much_under_way_waits_and_others_are_read(count: int) -> None:
    network, host = alone()
    busy, _ = host.welcome(client=1)
    quiet, _ = host.welcome(client=2)
    network.settle()
    host.syncs = False
    host.feed(busy, requests(1, count))
    assert host.node.serving.part_bytes(busy.number) == 0
    assert host.node.serving.part_bytes(quiet.number) > 0
    assert host.node.serving.reads_clients
    # Only the quiet client counts as idle. The busy client is exempt, because the server has
    # stopped reading from it.
    network.run(60 * SECOND)
    reasons = [
        host.node.serving.connections[peered.number].close_reason for peered in (busy, quiet)
    ]
    assert reasons == ["", "idle_timeout"]
    host.syncs = True
    host.turn()
    network.settle()
    assert host.node.serving.part_bytes(busy.number) > 0


def test_a_busy_client_leaves_room_in_the_log_for_others() -> None:
    network, host = alone()
    busy, _ = host.welcome(client=1)
    quiet, _ = host.welcome(client=2)
    network.settle()
    host.syncs = False
    host.feed(busy, requests(1, 2_000))
    host.feed(quiet, requests(9_000, 1))
    assert requests(9_000, 1) in unsynced(host)[-1].payload


def test_large_turns_are_cut_into_entries() -> None:
    network, host = alone()
    peered, _ = host.welcome(client=1)
    network.settle()
    host.feed(peered, requests(1, 10_000))
    network.settle()
    frames = peered.take()
    assert [fields["request_id"] for _, fields in frames] == list(range(1, 10_001))
    sizes = [len(entry.payload) for entry in host.disk.entries.values()]
    assert max(sizes) <= BYTES_MAX
    link = host.node.serving.connections[peered.number].link
    assert link is not None
    assert host.node.serving.queue.outstanding(link) == 0


def test_pings_are_answered_at_once() -> None:
    network, host = alone()
    peered, _ = host.welcome(client=1)
    network.settle()
    host.syncs = False
    host.feed(peered, requests(1, 1) + encode(SPEC, "client", "ping", {"echo": 4}))
    assert peered.take() == [("ping", {"echo": 4})]
    host.sync()
    granted(peered.take())


def test_keep_alive_pings_keep_a_connection_open_without_a_turn() -> None:
    network, host = alone()
    peered, _ = host.welcome(client=1)
    for _ in range(10):
        network.run(4 * SECOND)
        assert host.node.serving.keep_alive(peered.number, network.now)
    network.run(20 * SECOND)
    assert not host.node.serving.keep_alive(peered.number, network.now)


def test_part_of_a_request_is_never_mistaken_for_a_keep_alive_ping() -> None:
    network, host = alone()
    peered, _ = host.welcome(client=1)
    network.settle()
    host.feed(peered, requests(1, 1)[:3])
    assert not host.node.serving.keep_alive(peered.number, network.now)


def test_a_full_disk_alone_refuses_requests_until_there_is_room() -> None:
    network, host = alone()
    peered, _ = host.welcome(client=1)
    network.settle()
    host.syncs = False
    for number in (1, 2, 3):
        host.feed(peered, requests(number, 1))
    host.node.disk_full(True, network.now)
    host.feed(peered, requests(4, 1))
    # The third request had not been added to the log yet, so it had no effect.
    assert codes(peered) == [(3, 10), (4, 10)]
    host.sync()
    assert [fields["request_id"] for _, fields in peered.take()] == [1, 2]
    newcomer, welcome = host.welcome(client=2)
    assert welcome["role"] == 0
    host.node.serving.eof(newcomer.number)
    host.turn()
    assert newcomer.close == "linger"
    host.node.disk_full(False, network.now)
    host.syncs = True
    host.feed(peered, requests(5, 1))
    network.settle()
    granted(peered.take())


def codes(peered: Peered) -> list[tuple[int, int]]:
    return [(fields["request_id"], fields["code"]) for _, fields in peered.take()]


def test_a_leader_with_a_full_disk_gives_up_the_lead() -> None:
    network = founded()
    old = network.leader()
    peered, _ = old.welcome(client=1)
    network.settle()
    old.node.disk_full(True, network.now)
    old.turn()
    network.run(3 * SECOND)
    new = network.leader()
    assert new is not old
    assert [name for name, _ in peered.take()] == ["leader"]
    again, _ = new.welcome(client=1, connection=2)
    new.feed(again, requests(1, 1))
    network.settle()
    granted(again.take())
    network.run(SECOND)
    assert old.node.raft.log.last_index < new.node.raft.log.last_index
    # The old leader can still vote, so there is still a quorum when the third node is down.
    (third,) = (host for host in network.hosts if host not in (old, new))
    network.crash(third)
    network.run(2 * SECOND)
    assert new.node.raft.role == "leader"
    new.feed(again, requests(2, 1))
    network.run(200 * MS)
    assert again.take() == []
    old.node.disk_full(False, network.now)
    network.run(SECOND)
    granted(again.take())
    network.agree()


def test_a_drain_waits_for_what_is_on_its_way_to_the_disk() -> None:
    """REQ-LEAD-DRAIN: a node that is shutting down answers requests already in its log.

    It sends those replies before it asks clients to disconnect.
    """
    network, host = alone()
    peered, _ = host.welcome(client=1)
    waiting, _ = host.welcome(client=2)
    network.settle()
    host.syncs = False
    host.feed(peered, requests(1, 1))
    fields = {"request_id": 1, "wait_ms": FOREVER, "lease_ms": 9, "key": b"k1"}
    host.request(waiting, "acquire", **fields)
    host.node.serving.drain(network.now)
    host.turn()
    assert peered.take() == []
    assert peered.close == "no"
    host.feed(peered, requests(2, 1))
    host.syncs = True
    host.turn()
    network.settle()
    assert [name for name, _ in peered.take()] == ["granted", "leader"]
    assert [name for name, _ in waiting.take()] == ["leader"]
    assert peered.close == waiting.close == "linger"
    late = host.open()
    assert [fields["code"] for _, fields in late.take()] == [10]


def test_what_was_read_before_the_end_of_a_connection_is_answered() -> None:
    network, host = alone()
    for client, ends in ((1, True), (2, False)):
        peered, _ = host.welcome(client=client)
        network.settle()
        host.syncs = False
        host.feed(peered, requests(client, 1))
        if ends:
            host.node.serving.eof(peered.number)
            host.turn()
        else:
            host.feed(peered, b"?")
        assert peered.close == "no"
        host.syncs = True
        host.turn()
        network.settle()
        assert [name for name, _ in peered.take()] == ["granted", "error"][: 1 if ends else 2]
        assert peered.close == "linger"
        assert host.node.serving.connections == {}
        assert host.node.serving.counters().connections == {}


def test_a_long_log_is_applied_in_bounded_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node, "APPLIED_WORK_MAX", 1_000)
    network, host = alone()
    peered, _ = host.welcome(client=1)
    network.settle()
    for first in range(1, 8_000, 500):
        host.feed(peered, requests(first, 500))
        network.settle()
    tickets, checksum = host.node.table.counts().tickets, host.node.replica.checksum
    host.begin()
    host.turn()
    turns = 0
    while host.node.replica.checksum != checksum:
        before = host.node.replica.index
        network.syncing.clear()
        host.sync()
        host.turn()
        turns += host.node.replica.index > before
        assert turns < 100
    # Each loop iteration runs the node twice: once in `sync` and once in `turn`.
    assert turns >= tickets // 3_000 > 1
    network.settle()
    assert host.node.table.counts().tickets == tickets
