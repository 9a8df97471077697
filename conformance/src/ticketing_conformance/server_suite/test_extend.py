"""Tests extend requests, which can lengthen a lease but never shorten it."""

import time

from ticketing_conformance.server_suite.codes import LEASE_OVER, RELEASED_BY_OTHER_CLIENT
from ticketing_conformance.server_suite.fixture_types import Connect
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.time_scale import WHOLE_SCALE


@requirement("REQ-EXTEND-LATER", "REQ-EXTEND-LEFT")
def test_an_extend_moves_the_end(connect: Connect, key: bytes) -> None:
    """After an extend, the lease lasts for the requested time, counted from the extend."""
    client = connect()
    token = client.hold(key, lease_ms=2_000 * WHOLE_SCALE)
    time.sleep(0.2)
    sent = time.monotonic()
    left = client.expect("extended", client.extend(key, token, 3_000 * WHOLE_SCALE))["lease_ms"]
    assert 3_000 * WHOLE_SCALE - 1 <= left <= 3_000 * WHOLE_SCALE
    client.take("dropped", token=token, reason=LEASE_OVER)
    assert (time.monotonic() - sent) * 1000 >= 3_000 * WHOLE_SCALE


@requirement("REQ-EXTEND-NEVERSHORT", "REQ-EXTEND-LEFT")
def test_an_extend_never_shortens(connect: Connect, key: bytes) -> None:
    client = connect()
    started = time.monotonic()
    lease_ms = 1_000 * WHOLE_SCALE
    token = client.hold(key, lease_ms=lease_ms)
    held = time.monotonic()
    asked = time.monotonic()
    left = client.expect("extended", client.extend(key, token, 1))["lease_ms"]
    answered = time.monotonic()
    assert left >= lease_ms - (answered - started) * 1000 - 1
    assert left <= lease_ms - max(0.0, asked - held) * 1000
    client.take("dropped", token=token, reason=LEASE_OVER)
    assert (time.monotonic() - started) * 1000 >= lease_ms


@requirement("REQ-EXTEND-LATER")
def test_extends_may_follow_one_another(connect: Connect, key: bytes) -> None:
    """Repeated extends keep a ticket held beyond its original lease."""
    client, other = connect(), connect()
    token = client.hold(key, lease_ms=1_500 * WHOLE_SCALE)
    for _ in range(5):
        time.sleep(0.4 * WHOLE_SCALE)
        client.expect("extended", client.extend(key, token, 1_500 * WHOLE_SCALE))
    assert not other.is_free(key)
    client.expect("released", client.release(key, token))


@requirement("REQ-EXTEND-NOTHELD")
def test_an_extend_of_what_is_not_held(connect: Connect, keys: list[bytes]) -> None:
    """An extend with a wrong token, a wrong key or a released ticket gets `not_held`."""
    client = connect()
    token = client.hold(keys[0])
    client.expect("not_held", client.extend(keys[0], token + 1, 1_000))
    client.expect("not_held", client.extend(keys[1], token, 1_000))
    client.expect("not_held", client.extend(keys[0], 0, 1_000))
    client.expect("released", client.release(keys[0], token))
    client.expect("not_held", client.extend(keys[0], token, 1_000))
    assert client.is_free(keys[0])


@requirement("REQ-EXTEND-MOVES")
def test_who_extends_is_the_client_of_the_ticket_from_then_on(connect: Connect, key: bytes) -> None:
    """The `dropped` frame goes to the client that last extended the ticket."""
    holder, heir, third = connect(), connect(), connect()
    token = holder.hold(key)
    heir.expect("extended", heir.extend(key, token, 60_000))
    third.expect("released", third.release(key, token))
    heir.take("dropped", token=token, reason=RELEASED_BY_OTHER_CLIENT)
    holder.expect_quiet()


@requirement("REQ-EXTEND-MOVES", "REQ-LEASE-TELLS")
def test_an_heir_hears_that_the_lease_is_over(connect: Connect, key: bytes) -> None:
    """If another client extends a ticket, only that client is notified when it expires."""
    holder, heir = connect(), connect()
    token = holder.hold(key, lease_ms=1_000 * WHOLE_SCALE)
    heir.expect("extended", heir.extend(key, token, 1_200 * WHOLE_SCALE))
    heir.take("dropped", token=token, reason=LEASE_OVER)
    holder.expect_quiet()


@requirement("REQ-EXTEND-MOVES")
def test_an_heir_that_releases_drops_nothing(connect: Connect, key: bytes) -> None:
    """If another client extends a ticket and then releases it, nobody gets a `dropped` frame."""
    holder, heir = connect(), connect()
    token = holder.hold(key)
    heir.expect("extended", heir.extend(key, token, 60_000))
    heir.expect("released", heir.release(key, token))
    heir.expect_quiet()
    holder.expect_quiet()


@requirement("REQ-EXTEND-MOVES", "REQ-ACQUIRE-HELD")
def test_after_an_extend_by_another_client_the_owner_stays(connect: Connect, key: bytes) -> None:
    """A holder that resends its acquire request gets the same token.

    This applies even after another client has extended the lease.
    """
    holder, heir = connect(), connect()
    request_id = holder.acquire(key)
    token = holder.expect("granted", request_id)["token"]
    heir.expect("extended", heir.extend(key, token, 60_000))
    holder.acquire(key, request_id=request_id)
    assert holder.expect("granted", request_id)["token"] == token
