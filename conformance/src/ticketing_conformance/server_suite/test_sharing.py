"""Tests semaphores, readers and writers: who is granted a key that several tickets may hold."""

import pytest

from ticketing_conformance.server_suite.codes import (
    BAD_FRAME,
    LEASE_MS_MAX,
    LEASE_OVER,
    LEASE_TOO_LONG,
    RELEASED_BY_OTHER_CLIENT,
    SHARED,
)
from ticketing_conformance.server_suite.fixture_types import Connect, StartServer
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.raw import WAIT_FOREVER, RawClient, acquire_bytes
from ticketing_conformance.server_suite.reconnecting import again, cut


def queue(client: RawClient, key: bytes, limit: int, wait_ms: int = WAIT_FOREVER) -> int:
    """Send an acquire request, check that it waits, and return its request id."""
    request_id = client.acquire(key, limit=limit, wait_ms=wait_ms)
    client.expect_quiet()
    return request_id


def admits(client: RawClient, key: bytes, limit: int) -> bool:
    """Return whether a try with this limit is granted. The key is left as it was."""
    request_id = client.acquire(key, limit=limit)
    reply = client.reply(request_id)
    assert reply.name in ("granted", "timed_out"), reply
    client.expect("cancelled", client.cancel(key, request_id))
    return reply.name == "granted"


@requirement("REQ-SHARE-RULE", "REQ-SHARE-TICKET", "REQ-GRANT-HANDOFF", "REQ-GRANT-FIFO")
def test_a_semaphore_admits_its_limit_and_then_one_for_one(connect5: Connect, key: bytes) -> None:
    """A semaphore grants tickets up to its limit, and then one more for each release."""
    holder, waiters = connect5(), [connect5() for _ in range(3)]
    tokens = [holder.hold(key, limit=3) for _ in range(3)]
    assert not admits(holder, key, 3)
    ids = [queue(waiter, key, 3) for waiter in waiters]
    for turn, leaving in enumerate((1, 2, 0)):
        holder.expect("released", holder.release(key, tokens[leaving]))
        tokens.append(waiters[turn].expect("granted", ids[turn])["token"])
        for waiter in waiters:
            waiter.expect_quiet()
    assert tokens == sorted(set(tokens))


@requirement("REQ-SHARE-RULE", "REQ-SHARE-SMALLEST", "REQ-SHARE-READER")
def test_the_smallest_limit_applies_while_its_ticket_lasts(connect5: Connect, key: bytes) -> None:
    """The number of holders is capped by the smallest limit of the holders and the new request."""
    client = connect5()
    client.hold(key, limit=SHARED)
    assert not admits(client, key, 1)
    narrow = client.hold(key, limit=2)
    assert not admits(client, key, SHARED)
    assert not admits(client, key, SHARED - 1)
    waiting = queue(client, key, 5)
    client.expect("released", client.release(key, narrow))
    client.expect("granted", waiting)
    assert not admits(client, key, 2)
    assert admits(client, key, 3)


@requirement("REQ-SHARE-NOPASS", "REQ-SHARE-WRITER", "REQ-SHARE-ONWARD")
@pytest.mark.parametrize("version", [4, 5])
def test_readers_do_not_overtake_a_writer(
    connect: Connect, connect5: Connect, key: bytes, version: int
) -> None:
    reader, writer, late = connect5(), connect(version=version), connect5()
    tokens = [reader.hold(key, limit=SHARED) for _ in range(2)]
    writing = queue(writer, key, 1)
    assert not admits(late, key, SHARED)
    reading = [queue(late, key, SHARED) for _ in range(3)]
    behind = queue(reader, key, 1)
    for token in tokens:
        writer.expect_quiet()
        reader.expect("released", reader.release(key, token))
    token = writer.expect("granted", writing)["token"]
    late.expect_quiet()
    writer.expect("released", writer.release(key, token))
    for token in [late.expect("granted", request_id)["token"] for request_id in reading]:
        reader.expect_quiet()
        late.expect("released", late.release(key, token))
    reader.expect("granted", behind)


@requirement("REQ-SHARE-WRITER", "REQ-GRANT-HEAD", "REQ-SHARE-ONWARD")
def test_a_set_is_a_writer_on_each_of_its_keys(connect5: Connect, keys: list[bytes]) -> None:
    """A set is exclusive: it waits for readers, and blocks later readers on all of its keys."""
    client = connect5()
    token = client.hold(keys[0], limit=SHARED)
    both = client.acquire(*keys[:2], wait_ms=WAIT_FOREVER)
    readers = [queue(client, name, SHARED) for name in keys[:2] * 2]
    client.expect("released", client.release(keys[0], token))
    token = client.expect("granted", both)["token"]
    client.expect_quiet()
    client.expect("released", client.release(keys[1], token))
    for request_id in readers:
        client.expect("granted", request_id)


@requirement("REQ-SHARE-ONWARD", "REQ-GRANT-SAMESTEP")
@pytest.mark.parametrize("how", ["cancel", "time-out", "disconnect"])
def test_readers_go_on_when_the_writer_ahead_leaves(
    connect5: Connect, key: bytes, how: str
) -> None:
    """Waiting readers are granted if the writer ahead cancels, times out or disconnects."""
    reader, writer = connect5(), connect5()
    reader.hold(key, limit=SHARED)
    writing = queue(writer, key, 1)
    reading = [queue(reader, key, SHARED) for _ in range(3)]
    if how == "cancel":
        writer.expect("cancelled", writer.cancel(key, writing))
    elif how == "time-out":
        writer.expect("timed_out", writer.acquire(key, wait_ms=20, request_id=writing))
    else:
        cut(writer, "shutdown")
    for request_id in reading:
        reader.expect("granted", request_id)


@requirement("REQ-SHARE-BATCH", "REQ-SHARE-READER", "REQ-SHARE-NOPASS")
def test_a_long_queue_of_readers_is_granted_in_order(connect5: Connect, key: bytes) -> None:
    writer, reader = connect5(), connect5(first_id=1001)
    token = writer.hold(key)
    ids = range(1, 1001)
    reader.send_bytes(
        b"".join(acquire_bytes(i, key, limit=SHARED, wait_ms=WAIT_FOREVER) for i in ids)
    )
    reader.expect_quiet()
    writer.release(key, token)
    last = writer.acquire(key, limit=SHARED, wait_ms=WAIT_FOREVER)
    tokens = [reader.expect("granted", i)["token"] for i in ids]
    tokens.append(writer.expect("granted", last)["token"])
    assert tokens == sorted(set(tokens))
    assert writer.inspect(key).holders == len(tokens)


@requirement("REQ-SHARE-ALONE", "REQ-SHARE-TICKET", "REQ-RELEASE-OLD")
def test_each_ticket_ends_alone(connect5: Connect, key: bytes) -> None:
    """Extending or ending a shared ticket doesn't affect the key's other tickets."""
    client, other = connect5(), connect5()
    cancelled = client.acquire(key, limit=SHARED)
    client.expect("granted", cancelled)
    released, taken, kept = (client.hold(key, limit=SHARED) for _ in range(3))
    expired = client.hold(key, limit=SHARED, lease_ms=50)
    assert client.expect("extended", client.extend(key, kept, 600_000))["lease_ms"] > 60_000
    client.take("dropped", token=expired, reason=LEASE_OVER)
    client.expect("not_held", client.extend(key, expired, 60_000))
    client.expect("cancelled", client.cancel(key, cancelled))
    client.expect("released", client.release(key, released))
    client.expect("not_held", client.release(key, released))
    left = client.inspect(key).oldest
    assert [(one.token, one.remaining_ms > 60_000) for one in left] == [
        (taken, False),
        (kept, True),
    ]
    other.expect("released", other.release(key, taken))
    client.take("dropped", token=taken, reason=RELEASED_BY_OTHER_CLIENT)
    assert not other.is_free(key)
    client.expect("released", client.release(key, kept))
    assert other.is_free(key)
    client.expect_quiet()


@requirement("REQ-SHARE-ALONE", "REQ-LEASE-OVER")
def test_an_expired_ticket_frees_one_place(connect5: Connect, key: bytes) -> None:
    holder, waiter = connect5(), connect5()
    holder.hold(key, limit=2)
    holder.hold(key, limit=2, lease_ms=50)
    waiter.hold(key, limit=2)
    assert not admits(waiter, key, 2)


@requirement("REQ-SHARE-RESENT", "REQ-DETACH-ATTACH", "REQ-DETACH-UNREAD")
def test_a_resent_request_keeps_token_place_and_limit(connect5: Connect, key: bytes) -> None:
    client, other = connect5(), connect5()
    held = client.acquire(key, limit=2)
    token = client.expect("granted", held)["token"]
    second = other.hold(key, limit=2)
    waiting = queue(client, key, 2)
    queue(other, key, 2)
    cut(client, "shutdown")
    client = again(connect5, client)
    client.acquire(key, limit=9, request_id=held)
    assert client.expect("granted", held)["token"] == token
    client.acquire(key, limit=9, wait_ms=WAIT_FOREVER, request_id=waiting)
    client.expect_quiet()
    other.expect("released", other.release(key, second))
    client.expect("granted", waiting)
    other.expect_quiet()
    assert [one.limit for one in other.inspect(key).oldest] == [2, 2]


@requirement("REQ-SHARE-LIMIT", "REQ-CLOSING-BADFRAME")
@pytest.mark.parametrize("limit", [0, 1])
def test_a_limit_below_two_is_a_bad_frame(connect5: Connect, key: bytes, limit: int) -> None:
    client = connect5()
    head = acquire_bytes(1, key, limit=2)[: -len(key) - 2]
    client.send_bytes(head + limit.to_bytes(2, "big") + key)
    assert b"limit" in client.expect_refusal(BAD_FRAME)["text"]
    assert connect5().is_free(key)


@requirement("REQ-ACQUIRE-MAXLEASE")
def test_a_shared_ticket_has_the_same_longest_lease(connect5: Connect, key: bytes) -> None:
    """`--max-lease` also applies to an acquire with a limit."""
    client = connect5()
    refused = client.expect("error", client.acquire(key, limit=2, lease_ms=LEASE_MS_MAX))
    assert refused["code"] == LEASE_TOO_LONG
    assert client.is_free(key)


@requirement("REQ-HELLO-OLDER")
def test_version_4_has_no_limits_and_no_inspect(connect: Connect, key: bytes) -> None:
    for frame in (acquire_bytes(1, key, limit=2), b"Q\0\x09" + bytes(8) + b"k"):
        client = connect(version=4)
        client.send_bytes(frame)
        client.expect_refusal(BAD_FRAME)
    assert connect().is_free(key)


@requirement("REQ-SHARE-HELDLIMIT")
def test_each_shared_ticket_counts_as_a_held_key(
    connect5: Connect, own_server: StartServer, keys: list[bytes]
) -> None:
    server = own_server("--max-held-keys", "4")
    client = connect5(server)
    client.hold(keys[0])
    tokens = [client.hold(keys[1], limit=SHARED) for _ in range(3)]
    assert server.running.metric("ticketing_held_keys") == 4
    assert server.running.metric("ticketing_shared_tickets") == 3
    for name in keys[:3]:
        client.expect("overloaded", client.acquire(name, limit=SHARED, wait_ms=WAIT_FOREVER))
    client.expect("overloaded", client.acquire(keys[2]))
    client.expect("released", client.release(keys[1], tokens[0]))
    client.hold(keys[1], limit=SHARED)


@requirement("REQ-DURABLE-KEEPS", "REQ-SHARE-RESENT")
def test_a_durable_server_keeps_holders_limits_and_places(
    connect5: Connect, own_server: StartServer, key: bytes
) -> None:
    server = own_server(durable=True)
    client = connect5(server)
    tokens = [client.hold(key, limit=limit) for limit in (SHARED, 2)]
    waiting = queue(client, key, 3)
    server.running.kill()
    server.running.start()
    client = again(connect5, client, at=server)
    client.acquire(key, limit=3, wait_ms=WAIT_FOREVER, request_id=waiting)
    seen = client.inspect(key)
    assert [(one.token, one.limit) for one in seen.oldest] == [(tokens[0], SHARED), (tokens[1], 2)]
    assert seen.waiters == 1
    client.expect("released", client.release(key, tokens[1]))
    assert client.expect("granted", waiting)["token"] > tokens[1]
    assert server.running.metric("ticketing_table_version") == 2
