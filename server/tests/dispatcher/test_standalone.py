"""Tests the memory-mode dispatcher at the byte level, with a manual clock."""

from typing import Any

import pytest
from ticketing_server.dispatcher.base import PART_BYTES
from ticketing_server.dispatcher.memory import PART_BYTES_OF_SETS, first_token
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_spec.codec import encode

from tests.dispatcher.dispatcher_driver import (
    FIRST_TOKEN,
    MS,
    SECOND,
    SPEC,
    Driver,
    defers_requests,
    finished,
    names,
    only,
)

pytestmark = pytest.mark.usefixtures("each_table")

# Tickets


def test_extend_moves_the_ticket_and_never_shortens_it() -> None:
    """An extend request transfers the ticket to its sender and never shortens the lease.

    Covers REQ-EXTEND-MOVES, REQ-EXTEND-NEVERSHORT, REQ-EXTEND-LATER and REQ-DROP-CONNECTION.
    """
    driver = Driver(Limits(keepalive_s=600))
    owner, adopter = driver.connect(1), driver.connect(2)
    token = driver.hold(owner, lease_ms=10_000)
    driver.request(adopter, "extend", token=token, lease_ms=1, key=b"k")
    driver.turn()
    assert only(adopter)[1]["lease_ms"] == 10_000
    driver.request(adopter, "extend", token=token, lease_ms=20_000, key=b"k")
    driver.turn(SECOND)
    assert only(adopter)[1]["lease_ms"] == 20_000
    driver.run_until(driver.now + 20 * SECOND - 1)
    assert not adopter.frames
    driver.run_until(driver.now + 1)
    assert only(adopter) == ("dropped", {"token": token, "reason": c.DROP_LEASE_OVER})
    assert not owner.frames
    driver.request(adopter, "extend", token=token, lease_ms=1, key=b"k")
    driver.turn()
    assert names(adopter) == ["not_held"]


@defers_requests
def test_a_quiet_client_is_heard_while_others_cause_much_work() -> None:
    driver = Driver(Limits(waiters=100_000))
    quiet, *busy = (driver.connect(client) for client in range(1, 8))
    driver.hold(busy[0])
    for client, peered in enumerate(busy):
        for number in range(1_000, 1_040):
            keys = [b"k", *(b"l%d-%02d-%02d" % (client, number % 8, key) for key in range(14))]
            for place in range(4):
                driver.acquire(peered, [*keys, b"m%d" % place], request_id=number)
        peered.take()
    driver.run_until(driver.now)
    for peered in busy:
        for number in range(1_000, 1_040):
            driver.request(peered, "cancel", acquire_id=number, key=b"k")
    turns = []
    for number in range(5):
        wanted = driver.request(quiet, "acquire", key=b"q%d" % number, wait_ms=0, lease_ms=9)
        turns.append(0)
        while not quiet.frames:
            driver.turn()
            turns[-1] += 1
        assert only(quiet)[1]["request_id"] == wanted
    assert max(turns) <= 2
    assert driver.deadline == driver.now, "nothing was left to do, so nobody had to wait"
    driver.run_until(driver.now)
    assert [len(peered.take()) for peered in busy] == [40] * len(busy)
    assert driver.dispatcher.table.counts().attached == 0


def test_a_quiet_client_is_heard_though_others_never_stop_asking() -> None:
    """A client that sends few requests is served even while others overload the dispatcher.

    Each busy client stays within its own work budget, but together they exceed the dispatcher's
    total budget.
    """
    driver = Driver()
    holder, waiting, quiet, *busy = (driver.connect(client) for client in range(1, 16))
    held = [b"%d" % key for key in range(7)]
    driver.hold(holder, held)
    for key in held:
        driver.acquire(waiting, [key, *(b"%s-%02d" % (key, other) for other in range(15))])
    for turn in range(30):
        for peered in busy:
            driver.request(peered, "release", token=1, key=held[0])
        if turn == 20:
            driver.request(quiet, "acquire", key=b"q", wait_ms=0, lease_ms=9)
        driver.turn()
    assert names(quiet) == ["granted"]


def test_a_client_that_comes_back_in_a_busy_turn_misses_no_drop() -> None:
    """REQ-DROP-CONNECTION: a lost ticket is reported on the client's current connection."""
    driver = Driver()
    holder, waiting, owner, *busy = (driver.connect(client) for client in range(1, 16))
    held = [b"%d" % key for key in range(7)]
    driver.hold(holder, held)
    for key in held:
        driver.acquire(waiting, [key, *(b"%s-%02d" % (key, other) for other in range(15))])
    token = driver.hold(owner, b"o")
    driver.dispatcher.close(owner.number)
    owner = driver.open()
    for peered in busy:
        driver.request(peered, "release", token=1, key=held[0])
    driver.feed(owner, driver.hello(owner, 3, 2))
    assert driver.dispatcher.force_release(b"o", token)
    driver.turn()
    assert names(owner) == ["welcome", "dropped"]


@defers_requests
def test_refusing_a_client_drops_its_deferred_requests() -> None:
    driver = Driver()
    client, other = driver.connect(1), driver.connect(2)
    driver.hold(client)
    for place in range(16):
        keys = [b"k", *(b"l%02d-%02d" % (place, key) for key in range(15))]
        driver.acquire(client, keys, request_id=1_000)
    cancel = {"request_id": 1, "acquire_id": 1_000, "key": b"k"}
    wrong = {"request_id": 2, "wait_ms": 0, "lease_ms": 0x11111111, "keys": keys}
    frame = encode(SPEC, "client", "acquire_set", wrong).replace(b"\x11" * 4, bytes(4))
    driver.feed(client, encode(SPEC, "client", "cancel", cancel) + 20 * frame)
    assert driver.dispatcher.part_bytes(client.number) == 0
    driver.run_until(driver.now)
    assert client.close == "linger"
    assert driver.dispatcher.part_bytes(other.number) == PART_BYTES


def test_operator_releases_by_key_and_token() -> None:
    """REQ-DROP-OPERATOR: an operator can force-release a ticket by its key and token."""
    driver = Driver()
    holder, waiter = driver.connect(1), driver.connect(2)
    token = driver.hold(holder)
    driver.acquire(waiter)
    assert not driver.dispatcher.force_release(b"k", token + 1)
    assert not driver.dispatcher.force_release(b"k", -1)
    assert not driver.dispatcher.force_release(b"other", token)
    assert driver.dispatcher.force_release(b"k", token)
    driver.turn()
    assert only(holder) == ("dropped", {"token": token, "reason": c.DROP_OPERATOR})
    assert names(waiter) == ["granted"]
    (event,) = [
        event for event in driver.dispatcher.take_events() if event.name == "force_released"
    ]
    assert event.fields["keys"] == (b"k",)
    assert event.fields["label"] == "test:1;python/0.1.0"


def test_keys_are_compared_byte_by_byte() -> None:
    driver = Driver()
    client = driver.connect()
    keys = (b"a", b"a\0", b"a b", b"a\n", b"A", bytes(range(128)), b"\xff" * 128)
    tokens = [driver.hold(client, key) for key in keys]
    assert len(set(tokens)) == len(keys)
    assert [row.key for row in finished(driver.dispatcher.find_keys(b"", None, 10)).rows] == sorted(
        keys
    )


def test_tokens_rise_over_a_restart() -> None:
    """REQ-ACQUIRE-TOKEN: tokens increase across restarts unless the wall clock goes back."""
    assert first_token(1_764_000_000_000) == 1_764_000_000_000 << 20
    assert first_token(1_764_000_000_001) - first_token(1_764_000_000_000) == 1 << 20
    driver = Driver()
    client = driver.connect()
    tokens = [driver.hold(client, b"%d" % number) for number in range(3000)]
    assert tokens == list(range(FIRST_TOKEN, FIRST_TOKEN + 3000))


# Limits


def test_lease_bounds() -> None:
    """Acquire and extend requests are rejected if the lease is out of range.

    REQ-ACQUIRE-MAXLEASE, REQ-ACQUIRE-LEASE, REQ-EXTEND-MAXLEASE, REQ-EXTEND-LEASE.
    """
    driver = Driver(Limits(max_lease_ms=1000))
    client = driver.connect()
    number = driver.acquire(client, lease_ms=1001)
    name, fields = only(client)
    assert (name, fields["request_id"], fields["code"]) == ("error", number, 2)
    assert fields["text"] == b"lease_ms must be 1 to 1000, the server's --max-lease (got 1001)"
    token = driver.hold(client, lease_ms=1000)
    driver.request(client, "extend", token=token, lease_ms=4_294_967_294, key=b"k")
    driver.turn()
    assert only(client)[1]["code"] == c.ERROR_LEASE_TOO_LONG
    assert driver.dispatcher.counters().errors == {c.ERROR_LEASE_TOO_LONG: 2}
    for lease in (bytes(4), b"\xff" * 4):
        client = driver.connect(int(lease[0]) + 7)
        good = encode(
            SPEC, "client", "acquire", {"request_id": 8, "wait_ms": 0, "lease_ms": 1, "key": b"z"}
        )
        bad = good[:15] + lease + good[19:]
        driver.feed(client, good.replace(b"z", b"y") + bad + good)
        (granted, _), (name, fields) = client.take()
        assert (granted, name, fields["request_id"], fields["code"]) == ("granted", "error", 8, 1)
        assert fields["text"].startswith(b"lease_ms must be ")
        assert client.close == "linger"
        assert driver.dispatcher.table.tokens([b"z"]) == {}
        driver.turn(2 * MS)


def test_restart_grace_queues_and_then_grants_in_order() -> None:
    """REQ-ACQUIRE-RESTART: requests are queued during the restart grace period.

    When the period ends, they are granted in order.
    """
    driver = Driver(Limits(restart_grace_ms=1000))
    began = driver.now
    first, second = driver.connect(1), driver.connect(2)
    driver.acquire(first, wait_ms=0)
    assert names(first) == ["timed_out"]
    driver.acquire(second, b"a", lease_ms=10)
    driver.acquire(first, b"b")
    driver.acquire(first, [b"a", b"b"])
    driver.configure(Limits(restart_grace_ms=9000))
    driver.run_until(began + SECOND - 1)
    assert not first.frames + second.frames
    driver.run_until(began + SECOND)
    assert (names(first), names(second)) == (["granted"], ["granted"])
    assert driver.hold(first, b"c")


def test_a_wait_that_ends_with_the_restart_grace_is_over() -> None:
    """REQ-TIME-ORDER: a waiter times out if its deadline is the end of the grace period.

    When deadlines coincide, lease expiries are handled first, then wait timeouts, and finally the
    end of a grace period.
    """
    driver = Driver(Limits(restart_grace_ms=100))
    client = driver.connect()
    driver.acquire(client, wait_ms=100)
    driver.turn(100 * MS)
    assert names(client) == ["timed_out"]


def test_counters_add_up() -> None:
    driver = Driver()
    holder, waiter = driver.connect(1), driver.connect(2, label=b"x;go/1")
    token = driver.hold(holder)
    driver.acquire(waiter)
    driver.acquire(waiter, wait_ms=0)
    counters = driver.dispatcher.counters()
    assert (counters.waiters_attached, counters.longest_queue, counters.tickets) == (1, 1, 1)
    driver.now += SECOND
    driver.request(holder, "release", token=token, key=b"k")
    driver.turn()
    counters = driver.dispatcher.counters()
    assert (counters.grants_immediate, counters.grants_handoff) == (1, 1)
    assert counters.requests["acquire", "granted"] == 2
    assert counters.requests["acquire", "timed_out"] == 1
    assert counters.requests["release", "released"] == 1
    assert counters.tickets_ended["released"] == 1
    assert counters.connections == {(4, "tcp", "python"): 1, (4, "tcp", "go"): 1}
    assert sum(counters.wait["granted"].counts) == 1
    assert counters.hold is not None
    assert counters.hold.sum_ns == SECOND
    assert counters.sent_bytes == sum(peered.sent for peered in driver.peers.values())


def test_pages_of_state_join_without_gap() -> None:
    driver = Driver()
    client, other = driver.connect(1), driver.connect(2)
    tokens = [driver.hold(client, b"%d" % number) for number in range(10)]
    tokens.append(driver.hold(client, [b"x", b"y"]))
    for number in range(10):
        driver.acquire(other, b"%d" % number)
    for what, key in (("tickets", "token"), ("waiters", "joined")):
        values, after = [], 0
        while after is not None:
            infos, after = finished(driver.dispatcher.walk(what, after, 4))
            assert len(infos) <= 4
            values += [getattr(info, key) for info in infos]
        assert values == {"tickets": tokens, "waiters": list(range(1, 11))}[what]
    rows, cursor = [], None
    for _ in range(3):
        page = finished(driver.dispatcher.find_keys(b"", cursor, 4))
        rows, cursor = rows + page.rows, page.after
    assert [row.key for row in rows] == [*(b"%d" % number for number in range(10)), b"x", b"y"]
    assert cursor is None


def test_pages_filtered_by_key_list_only_its_tickets_and_waiters() -> None:
    driver = Driver()
    one, two = driver.connect(client=1), driver.connect(client=2)
    token = driver.hold(one, [b"a", b"b"])
    driver.hold(one, b"other")
    driver.acquire(two, b"b")
    driver.acquire(two, [b"b", b"other"])

    def listed(what: Any, after: int, limit: int, key: bytes) -> list[Any]:
        return finished(driver.dispatcher.walk(what, after, limit, key)).infos

    for key in (b"a", b"b"):
        (ticket,) = listed("tickets", 0, 5, key)
        assert (ticket.token, ticket.keys) == (token, (b"a", b"b"))
    assert listed("tickets", token, 5, b"a") == []
    first, second = listed("waiters", 0, 5, b"b")
    assert (first.keys, second.keys) == ((b"b",), (b"b", b"other"))
    assert listed("waiters", first.joined, 5, b"b") == [second]
    assert listed("waiters", 0, 1, b"b") == [first]
    row = driver.dispatcher.key_row(b"b")
    assert row is not None
    assert (row.ticket, row.attached) == (ticket, 2)
    for what in ("tickets", "waiters"):
        assert listed(what, 0, 5, b"nobody's") == []
    assert driver.dispatcher.key_row(b"nobody's") is None


@pytest.mark.parametrize("each_table", ["native"], indirect=True)
def test_the_compiled_table_reads_smaller_parts_while_a_set_waits() -> None:
    """Expensive requests don't starve other clients.

    The compiled table never defers requests. Instead, it reads input in smaller chunks while a
    multi-key request is queued. This limits the work done in each event loop iteration.
    """
    driver = Driver()
    holder, waiter = driver.connect(1), driver.connect(2)
    driver.hold(holder)
    assert driver.dispatcher.part_bytes(waiter.number) == PART_BYTES
    driver.acquire(waiter, [b"k", b"l"])
    driver.turn()
    assert driver.dispatcher.part_bytes(waiter.number) == PART_BYTES_OF_SETS < PART_BYTES
    assert not driver.dispatcher.late


@pytest.mark.parametrize("weight", [4, 2], ids=["crowded", "heavy"])
def test_a_backlog_of_sets_keeps_only_sets_from_waiting(weight: int) -> None:
    driver = Driver(Limits(weight=weight))
    holder, waiter = driver.connect(1), driver.connect(2)
    driver.hold(holder)
    backlog = driver.acquire(waiter, [b"k", b"l", b"m"])
    driver.turn()
    driver.acquire(waiter, b"k")
    refused = driver.acquire(waiter, [b"k", b"l"])
    driver.turn()
    assert only(waiter) == ("overloaded", {"request_id": refused})
    events = [e.fields for e in driver.dispatcher.take_events() if e.name == "limit_reached"]
    assert [(fields["resource"], fields["limit"]) for fields in events] == [("waiters", 2)]

    driver.request(waiter, "cancel", acquire_id=backlog, key=b"k")
    driver.turn()
    driver.acquire(waiter, [b"k", b"l"])
    driver.turn()
    assert names(waiter) == ["cancelled"]
