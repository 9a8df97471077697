"""Tests how much input a node accepts at once, and what it does when its disk is full."""

import pytest
from ticketing_server.cluster import proposals
from ticketing_server.cluster.entries import BYTES_MAX, REQUESTS_MAX
from ticketing_server.cluster.serving import OUTSTANDING_MAX
from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.messages import Entry
from ticketing_server.table.interface import SHARE_MAX
from ticketing_sim.program import Program
from ticketing_sim.python_node import PYTHON
from ticketing_spec.codec import encode

from tests.cluster.marks import patches_the_server
from tests.cluster.node_network import (
    FOREVER,
    MS,
    SECOND,
    Host,
    Network,
    durable_server,
    founded,
    granted,
)
from tests.cluster.scripted_host import durable_host
from tests.cluster.workloads import acquire_frame
from tests.dispatcher.dispatcher_driver import SPEC, Peered
from tests.programs.marks import only_python


def idle_durable_server(node_kind: Program) -> tuple[Network, Host]:
    """Return a durable server whose failover grace has ended."""
    network, host = durable_server(node_kind)
    network.run(6 * SECOND)
    return network, host


def requests(first: int, count: int) -> bytes:
    fields = {"wait_ms": 0, "lease_ms": 60_000}
    return b"".join(
        encode(SPEC, "client", "acquire", {"request_id": number, "key": b"k%d" % number, **fields})
        for number in range(first, first + count)
    )


def unsynced(host: Host) -> list[Entry]:
    return [entry for save, _ in host.unsynced for entry in save.entries]


def fill_window(host: Host, peered: Peered, first: int = 1) -> int:
    """Send single requests until Raft takes no more unsynced entries, and return their number."""
    count = 2 if host.network.node_kind is PYTHON else 8
    host.syncs = False
    for number in range(first, first + count):
        host.feed(peered, requests(first=number, count=1))
    assert len(unsynced(host)) == count
    return count


@pytest.mark.parametrize(
    ("first", "count", "delay_ns", "in_python", "in_rust"),
    [
        (1, 3, 0, 2, 2),
        (9, 3, 0, 1, 1),
        (9, proposals.BATCHING_WORK_MAX, 0, 2, 2),
        (9, 3, proposals.BATCH_DELAY_NS, 2, 1),
    ],
    ids=["almost idle", "light load", "heavy load", "slow disk"],
)
def test_requests_are_held_for_batching_only_under_a_light_load(
    node_kind: Program, first: int, count: int, delay_ns: int, in_python: int, in_rust: int
) -> None:
    """The Python node holds them for a fixed time, and the Rust node until its disk is idle."""
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    network.settle()
    host.syncs = False
    host.feed(peered, requests(first=1, count=first))
    network.now += delay_ns
    host.feed(peered, requests(first + 1, count))
    assert len(unsynced(host)) == (in_python if node_kind is PYTHON else in_rust)
    host.syncs = True
    host.sync()
    network.settle()
    assert [name for name, _ in peered.take()] == ["granted"] * (first + count)


def test_requests_share_the_next_entry_while_the_window_is_full(node_kind: Program) -> None:
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    network.settle()
    window = fill_window(host, peered)
    later = list(range(window + 1, window + 6))
    for number in later:
        host.feed(peered, requests(first=number, count=1))
        assert host.node.serving.reads_clients
    assert len(unsynced(host)) == window
    assert host.node.cluster_status().pending == 5 + window
    host.sync()
    assert [fields["request_id"] for _, fields in peered.take()] == list(range(1, window + 1))
    second = unsynced(host)
    # All five requests are batched into one entry.
    assert len(second) == 1
    host.sync()
    assert [fields["request_id"] for _, fields in peered.take()] == later


def test_a_lease_expires_only_when_the_log_can_record_it(node_kind: Program) -> None:
    """Lease expiry is postponed while the window of unsynced entries is full."""
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    fields = {"request_id": 1, "wait_ms": 0, "lease_ms": 500, "key": b"k"}
    host.request(peered, "acquire", **fields)
    network.settle()
    token = granted(peered.take())
    window = fill_window(host, peered, first=2)
    network.run(2 * SECOND)
    assert len(unsynced(host)) == window
    assert peered.take() == []
    host.syncs = True
    host.turn()
    network.settle()
    assert ("dropped", {"token": token, "reason": c.DROP_LEASE_OVER}) in peered.take()


def test_no_client_is_read_while_a_full_entry_is_queued(node_kind: Program) -> None:
    """Without this back-pressure, a slow disk would let the queue grow without limit."""
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    network.settle()
    window = fill_window(host, peered)
    host.feed(peered, requests(first=window + 1, count=REQUESTS_MAX - 1))
    assert host.node.serving.reads_clients
    host.feed(peered, requests(first=REQUESTS_MAX + window, count=1))
    assert not host.node.serving.reads_clients
    # A client does not count as idle while the server is not reading from it.
    network.run(60 * SECOND)
    assert peered.close == "no"
    host.syncs = True
    host.turn()
    network.settle()
    assert host.node.serving.reads_clients
    assert [name for name, _ in peered.take()].count("granted") == REQUESTS_MAX + window


@pytest.mark.parametrize("count", [OUTSTANDING_MAX, REQUESTS_MAX - 1])
def test_only_the_connection_with_many_outstanding_requests_is_paused(
    node_kind: Program, count: int
) -> None:
    network, host = idle_durable_server(node_kind)
    busy, _ = host.welcome(client=1)
    quiet, _ = host.welcome(client=2)
    network.settle()
    host.syncs = False
    host.feed(busy, requests(first=1, count=count))
    assert host.node.serving.part_bytes(busy.number) == 0
    assert host.node.serving.part_bytes(quiet.number) > 0
    assert host.node.serving.reads_clients
    # Only the quiet client counts as idle. The busy client is exempt, because the server has
    # stopped reading from it.
    network.run(60 * SECOND)
    host.syncs = True
    host.turn()
    network.settle()
    assert (busy.close, quiet.close) == ("no", "linger")
    assert host.node.serving.counters().connections_closed == {"idle_timeout": 1}
    assert host.node.serving.part_bytes(busy.number) > 0


def test_a_busy_client_leaves_room_in_the_log_for_others(node_kind: Program) -> None:
    network, host = idle_durable_server(node_kind)
    busy, _ = host.welcome(client=1)
    quiet, _ = host.welcome(client=2)
    network.settle()
    host.syncs = False
    host.feed(busy, requests(first=1, count=2_000))
    host.feed(quiet, requests(first=9_000, count=1))
    assert requests(first=9_000, count=1) in unsynced(host)[-1].payload


def flooded(node_kind: Program, sent: list[bytes]) -> tuple[Network, Host]:
    """Return a server with a stalled disk, to which each client has sent its bytes in one turn."""
    network, host = idle_durable_server(node_kind)
    clients = [host.welcome(client=1 + number)[0] for number in range(len(sent))]
    network.settle()
    host.syncs = False
    for peered, data in zip(clients, sent, strict=True):
        host.node.serving.feed(peered.number, data, host.now)
    host.turn()
    return network, host


@pytest.mark.parametrize("busy", [1, 20])
def test_no_busy_client_gets_more_than_its_share_before_a_quiet_one(
    node_kind: Program, busy: int
) -> None:
    quiet = requests(first=9_000, count=1)
    network, host = flooded(node_kind, [requests(first=1, count=SHARE_MAX + 70)] * busy + [quiet])
    host.syncs = True
    host.sync()
    network.settle()
    log = b"".join(entry.payload for entry in host.disk.entries.values())
    assert log.index(quiet) < log.index(requests(first=SHARE_MAX + 1, count=1))


def test_only_two_full_entries_wait_to_be_applied(node_kind: Program) -> None:
    _, host = flooded(node_kind, [requests(first=1, count=SHARE_MAX - 1)] * 40)
    assert len(unsynced(host)) == 2


def test_large_turns_are_cut_into_entries(node_kind: Program) -> None:
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    network.settle()
    host.feed(peered, requests(first=1, count=10_000))
    network.settle()
    frames = peered.take()
    assert [fields["request_id"] for _, fields in frames] == list(range(1, 10_001))
    sizes = [len(entry.payload) for entry in host.disk.entries.values()]
    assert max(sizes) <= BYTES_MAX
    if node_kind is PYTHON:
        link = host.node.serving.connections[peered.number].link
        assert host.node.serving.queue.outstanding(link) == 0
    assert host.node.serving.part_bytes(peered.number) > 0


def test_a_ping_is_answered_without_waiting_for_the_disk(node_kind: Program) -> None:
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    network.settle()
    host.syncs = False
    host.feed(peered, requests(first=1, count=1) + encode(SPEC, "client", "ping", {"echo": 4}))
    assert peered.take() == [("ping", {"echo": 4})]
    host.sync()
    granted(peered.take())


@only_python("Only the Python server has a shortcut for keep-alive pings.")
def test_keep_alive_pings_keep_a_connection_open_without_a_turn(node_kind: Program) -> None:
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    for _ in range(10):
        network.run(4 * SECOND)
        assert host.node.serving.keep_alive(peered.number, network.now)
    network.run(20 * SECOND)
    assert not host.node.serving.keep_alive(peered.number, network.now)


@only_python("Only the Python server has a shortcut for keep-alive pings.")
def test_part_of_a_request_is_never_mistaken_for_a_keep_alive_ping(node_kind: Program) -> None:
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    network.settle()
    host.feed(peered, requests(first=1, count=1)[:3])
    assert not host.node.serving.keep_alive(peered.number, network.now)


def test_a_durable_server_refuses_requests_while_its_disk_is_full(node_kind: Program) -> None:
    """A refusal says that nothing was done, so requests that are in the log must not get one."""
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    network.settle()
    window = fill_window(host, peered)
    queued, late = window + 1, window + 2
    host.feed(peered, requests(first=queued, count=1))
    host.node.disk_full(True, network.now)
    host.feed(peered, requests(first=late, count=1))
    # The queued request had not been added to the log yet, so it had no effect.
    assert codes(peered) == [(queued, c.ERROR_NOT_SERVING), (late, c.ERROR_NOT_SERVING)]
    host.sync()
    assert [fields["request_id"] for _, fields in peered.take()] == list(range(1, window + 1))
    newcomer, welcome = host.welcome(client=2)
    assert welcome["role"] == c.ROLE_STANDALONE
    host.node.serving.eof(newcomer.number)
    host.turn()
    assert newcomer.close == "linger"
    host.node.disk_full(False, network.now)
    host.syncs = True
    host.feed(peered, requests(first=late + 1, count=1))
    network.settle()
    granted(peered.take())


def codes(peered: Peered) -> list[tuple[int, int]]:
    return [(fields["request_id"], fields["code"]) for _, fields in peered.take()]


def test_a_leader_with_a_full_disk_steps_down_and_takes_no_entries(node_kind: Program) -> None:
    """It would otherwise block a cluster whose other nodes can serve."""
    network = founded(node_kind)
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
    new.feed(again, requests(first=1, count=1))
    network.settle()
    granted(again.take())
    network.run(SECOND)
    assert old.node.raft.log.last_index < new.node.raft.log.last_index
    # The old leader can still vote, so there is still a quorum when the third node is down.
    (third,) = (host for host in network.hosts if host not in (old, new))
    network.crash(third)
    network.run(2 * SECOND)
    assert new.node.raft.role == "leader"
    new.feed(again, requests(first=2, count=1))
    network.run(200 * MS)
    assert again.take() == []
    old.node.disk_full(False, network.now)
    network.run(SECOND)
    granted(again.take())
    network.assert_replicas_agree()


def test_a_drain_first_answers_the_requests_in_the_log(node_kind: Program) -> None:
    """REQ-LEAD-DRAIN: a node that is shutting down answers requests already in its log.

    It sends those replies before it asks clients to disconnect.
    """
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    waiting, _ = host.welcome(client=2)
    network.settle()
    host.syncs = False
    host.feed(peered, requests(first=1, count=1))
    fields = {"request_id": 1, "wait_ms": FOREVER, "lease_ms": 9, "key": b"k1"}
    host.request(waiting, "acquire", **fields)
    host.node.serving.drain(network.now)
    host.turn()
    assert peered.take() == []
    assert peered.close == "no"
    host.feed(peered, requests(first=2, count=1))
    host.syncs = True
    host.turn()
    network.settle()
    assert [name for name, _ in peered.take()] == ["granted", "leader"]
    assert [name for name, _ in waiting.take()] == ["leader"]
    assert peered.close == waiting.close == "linger"
    late = host.open()
    assert [fields["code"] for _, fields in late.take()] == [c.ERROR_NOT_SERVING]


def test_requests_before_an_eof_or_a_bad_frame_are_answered(node_kind: Program) -> None:
    network, host = idle_durable_server(node_kind)
    for client, ends in ((1, True), (2, False)):
        peered, _ = host.welcome(client=client)
        network.settle()
        host.syncs = False
        host.feed(peered, requests(first=client, count=1))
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
        if node_kind is PYTHON:
            assert host.node.serving.counters().connections == {}


@patches_the_server
def test_a_long_log_is_applied_in_bounded_turns(
    node_kind: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A restarted node that replayed its whole log at once wouldn't answer its peers meanwhile."""
    monkeypatch.setattr("ticketing_server.cluster.node.turns.APPLIED_WORK_MAX", 1_000)
    network, host = idle_durable_server(node_kind)
    peered, _ = host.welcome(client=1)
    network.settle()
    for first in range(1, 8_000, 500):
        host.feed(peered, requests(first=first, count=500))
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


def test_a_request_is_logged_only_when_it_is_complete(node_kind: Program) -> None:
    host = durable_host(node_kind)
    client = host.connect(client=1)
    host.settle()
    last_index, frame = host.node.raft.log.last_index, acquire_frame(b"key")
    host.feed(client, frame[:-1])
    host.settle()
    assert host.node.raft.log.last_index == last_index
    host.feed(client, frame[-1:])
    host.settle()
    granted(client.take())
