"""Tests `dropped` frames, which notify a client that it has lost a ticket.

Each notification is sent once, on the client's current connection.
"""

import time

from ticketing_conformance.server_suite.codes import LEASE_OVER, RELEASED_BY_OTHER_CLIENT
from ticketing_conformance.server_suite.fixture_types import Connect
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.raw import WAIT_FOREVER
from ticketing_conformance.time_scale import WHOLE_SCALE


@requirement("REQ-DROP-CONNECTION")
def test_a_drop_goes_to_the_connection_that_the_client_has_now(
    connect: Connect, key: bytes
) -> None:
    """After a reconnect, the `dropped` frame is sent on the client's new connection."""
    first = connect()
    token = first.hold(key, lease_ms=1_000 * WHOLE_SCALE)
    second = connect(client_id=first.client_id, connection=2, first_id=first.next_id)
    second.take("dropped", token=token, reason=LEASE_OVER)
    second.expect_quiet()


@requirement("REQ-DROP-CONNECTION")
def test_a_drop_while_the_client_is_away_is_told_to_nobody(connect: Connect, key: bytes) -> None:
    """If a ticket expires while its client is disconnected, no `dropped` frame is sent later."""
    first = connect()
    token = first.hold(key, lease_ms=100)
    first.close()
    other = connect()
    other.hold(key)
    second = connect(client_id=first.client_id, connection=2, first_id=first.next_id)
    # The lease expired while the client was disconnected, so the client missed the notification. It
    # only learns of the expiry when it tries to extend the ticket.
    second.expect("not_held", second.extend(key, token, 1))
    second.expect_quiet()
    other.expect_quiet()


@requirement("REQ-ORDER-DROP")
def test_a_drop_comes_after_the_grant_and_the_extend_of_its_token(
    connect: Connect, key: bytes
) -> None:
    """A `dropped` frame never overtakes the `granted` or `extended` reply for its ticket."""
    client = connect()
    request_id = client.acquire(key, lease_ms=1)
    names = [client.take().name for _ in range(2)]
    assert names == ["granted", "dropped"]
    token = client.hold(key, lease_ms=1_000 * WHOLE_SCALE)
    extend = client.extend(key, token, 1_000 * WHOLE_SCALE)
    frames = [client.take() for _ in range(2)]
    assert [frame.name for frame in frames] == ["extended", "dropped"]
    assert frames[0].fields["request_id"] == extend
    assert request_id != extend


@requirement("REQ-RELEASE-TELLS", "REQ-LEASE-TELLS")
def test_a_drop_is_told_once(connect: Connect, key: bytes) -> None:
    """A ticket that another client released gets no second `dropped` frame at its expiry time."""
    holder, other = connect(), connect()
    token = holder.hold(key, lease_ms=1_000 * WHOLE_SCALE)
    other.expect("released", other.release(key, token))
    holder.take("dropped", token=token, reason=RELEASED_BY_OTHER_CLIENT)
    time.sleep(1.2 * WHOLE_SCALE)  # until after the lease would have ended
    holder.expect_quiet()
    other.expect_quiet()


@requirement("REQ-LEASE-TELLS")
def test_waiters_hear_of_no_drop(connect: Connect, key: bytes) -> None:
    """When a lease expires, the holder gets a `dropped` frame and the waiter doesn't."""
    holder, waiter = connect(), connect()
    token = holder.hold(key, lease_ms=200)
    request_id = waiter.acquire(key, wait_ms=WAIT_FOREVER)
    waiter.expect("granted", request_id)
    waiter.expect_quiet()
    holder.take("dropped", token=token)
    holder.expect_quiet()
