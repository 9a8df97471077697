"""Tests requests: ids, arguments, timeouts, resending and cancellation."""

from datetime import timedelta

import pytest
from rig import Rig, S, only
from ticketing import FOREVER, ConnectionFailedError, InvalidArgumentError
from ticketing._wire import constants_gen as c

FOREVER_MS = c.WAIT_MS_FOREVER


def test_request_ids_continue_across_connections_and_invalid_calls_take_none() -> None:
    """Request ids are consecutive, even across reconnects.

    A call with invalid arguments does not use up an id.

    Covers REQ-BYTES-REQUESTID and REQ-BYTES-ORDER.
    """
    rig = Rig().ready()
    one = rig.acquire("a")
    for bad in ({"lease": 0}, {"wait": -1}, {"auto": "no"}):
        with pytest.raises(InvalidArgumentError):
            rig.acquire("b", **bad)
    two = rig.ping()
    rig.lose()
    three = rig.acquire("c", "b")
    assert [call.request.id for call in (one, two, three)] == [1, 2, 3]
    rig.ready()
    assert rig.names() == ["acquire", "ping", "acquire_set"]


def test_acquire_frames_carry_the_keys_wait_and_lease() -> None:
    """Acquire frames contain the expected keys, wait timeout and lease.

    Keys are prefixed, sorted and deduplicated. A set with only one distinct key is sent as an
    ordinary acquire request.

    Covers REQ-ARGS-SET, REQ-ARGS-SETOFONE, REQ-ARGS-TEXT, REQ-URL-PREFIX and REQ-ARGS-TRY.
    """
    rig = Rig(key_prefix="é/".encode()).ready()
    rig.acquire("k", lease=1.5, wait=2)
    rig.acquire(b"\xff", "a", b"a", "b", wait=0)
    rig.acquire("same", b"same")
    rig.acquire("k", wait=FOREVER)
    assert rig.sent() == [
        (
            "acquire",
            {"request_id": 1, "wait_ms": 2000, "lease_ms": 1500, "key": b"\xc3\xa9/k"},
        ),
        (
            "acquire_set",
            {
                "request_id": 2,
                "wait_ms": 0,
                "lease_ms": 10_000,
                "keys": [b"\xc3\xa9/a", b"\xc3\xa9/b", b"\xc3\xa9/\xff"],
            },
        ),
        (
            "acquire",
            {"request_id": 3, "wait_ms": FOREVER_MS, "lease_ms": 10_000, "key": b"\xc3\xa9/same"},
        ),
        (
            "acquire",
            {"request_id": 4, "wait_ms": FOREVER_MS, "lease_ms": 10_000, "key": b"\xc3\xa9/k"},
        ),
    ]
    rig.reply("granted", request_id=2, token=3, waited_ms=0)


@pytest.mark.parametrize(
    ("settings", "how", "wait_ms", "lease_ms", "auto"),
    [
        ({}, {"lease": None}, FOREVER_MS, 30_000, True),
        ({}, {"lease": None, "auto": False}, FOREVER_MS, 30_000, False),
        ({}, {"lease": timedelta(milliseconds=1)}, FOREVER_MS, 1, True),
        ({}, {"lease": 5, "auto": False}, FOREVER_MS, 5000, False),
        ({"lease_ms": 7000}, {"lease": None}, FOREVER_MS, 7000, True),
        ({"auto_extend": False}, {}, FOREVER_MS, 10_000, False),
        ({"auto_extend": False}, {"auto": True}, FOREVER_MS, 10_000, True),
        ({"wait_ms": 9}, {"wait": None}, 9, 10_000, True),
        ({"wait_ms": 9}, {"wait": FOREVER}, FOREVER_MS, 10_000, True),
    ],
)
def test_acquire_uses_defaults_for_omitted_options(
    settings: dict, how: dict, wait_ms: int, lease_ms: int, auto: bool
) -> None:
    """An acquire call uses the default value for each option that is not specified.

    Covers REQ-DEFAULT-WAIT, REQ-DEFAULT-LEASE and REQ-DEFAULT-FIXED.
    """
    rig = Rig(**settings).ready()
    request = rig.acquire("k", **{"auto": None} | how).request
    assert (request.wait_ms, request.lease_ms, request.auto_extend) == (wait_ms, lease_ms, auto)


def test_queued_requests_are_sent_in_one_write() -> None:
    """REQ-BYTES-ORDER: queued requests are sent in a single write, ordered by request id."""
    rig = Rig().ready()
    calls = [rig.acquire(f"k{n}") for n in range(50)]
    data = rig.output()
    assert data == b"".join(call.request.frame for call in calls)
    assert rig.output() == b""


def test_replies_settle_exactly_once() -> None:
    """A `timed_out` or `overloaded` reply fails the call with the matching error.

    Each call completes exactly once.

    Covers REQ-RESEND-ONCE and REQ-ERROR-KINDS.
    """
    rig = Rig().ready()
    tried, waited, full = rig.acquire(wait=0), rig.acquire(wait=5), rig.acquire()
    rig.output()
    rig.reply("timed_out", request_id=tried.request.id)
    rig.reply("timed_out", request_id=waited.request.id)
    rig.reply("overloaded", request_id=full.request.id)
    assert tried.waiter.kind == "held"
    assert isinstance(tried.waiter.error, TimeoutError)
    assert waited.waiter.kind == "timeout"
    assert full.waiter.kind == "overloaded"
    assert rig.kinds() == ["connected", "timed_out"]


def test_try_extend_and_ping_have_an_overall_timeout() -> None:
    """REQ-BOUND-REPLY: `try_acquire`, `extend` and `ping` time out if there is no reply.

    The timer keeps running while the client is disconnected, and reconnecting does not reset it.
    """
    rig = Rig(reply_timeout_ms=10_000).ready()
    ticket = rig.hold("h", lease=60)
    calls = [rig.acquire(wait=0), rig.ping(), rig.extend(ticket)]
    rig.output()
    rig.at(4)
    rig.reply("dropped", token=1, reason=1)
    rig.lose()
    rig.until_connecting()
    rig.greet()
    rig.welcome()
    assert rig.names() == ["acquire", "ping", "extend"]
    rig.until(1_000 * S + 9_999_000_000)
    assert not any(call.waiter.done for call in calls)
    rig.at(0.001)
    assert [call.waiter.kind for call in calls] == ["connection"] * 3
    assert all(isinstance(call.waiter.error, TimeoutError) for call in calls)
    # REQ-BOUND-CANCEL: of the three calls that timed out, only the acquire needs a cancel request.
    assert rig.names()[-1:] == ["cancel"]


def test_a_wait_is_ended_one_second_late_when_connected() -> None:
    """REQ-BOUND-WAIT: the client enforces the wait timeout if the server doesn't reply.

    As long as it is connected, the client gives the server an extra second to report the timeout.
    """
    rig = Rig().ready(keepalive_s=60)
    call = rig.acquire(wait=5)
    rig.output()
    rig.at(5.999)
    assert not call.waiter.done
    rig.at(0.001)
    assert call.waiter.kind == "timeout"
    (name, cancel) = only(rig.sent())
    assert (name, cancel["acquire_id"], cancel["key"]) == ("cancel", call.request.id, b"k")


def test_a_wait_is_ended_at_its_deadline_when_not_connected() -> None:
    """REQ-BOUND-WAIT: the client enforces the wait timeout if the server doesn't reply.

    As long as it is connected, the client gives the server an extra second to report the timeout.
    """
    rig = Rig().ready(keepalive_s=60)
    call = rig.acquire(wait=5)
    rig.output()
    rig.at(3)
    rig.lose()
    rig.at(1.999)
    assert not call.waiter.done
    rig.at(0.001)
    assert call.waiter.kind == "timeout"
    rig.lose() if rig.core._link.state.value == "connecting" else None
    rig.ready()
    assert rig.names() == ["cancel"]  # Only the cancel is resent, not the acquire.


def test_an_overdue_wait_times_out_when_the_connection_breaks() -> None:
    """REQ-BOUND-WAIT: the client enforces the wait timeout if the server doesn't reply.

    As long as it is connected, the client gives the server an extra second to report the timeout.
    """
    rig = Rig().ready(keepalive_s=60)
    call = rig.acquire(wait=5)
    rig.output()
    rig.at(5.5)
    assert not call.waiter.done
    rig.lose()
    assert call.waiter.kind == "timeout"


def test_a_request_abandoned_before_it_was_written_is_never_sent() -> None:
    """A request that is abandoned while still in the send queue is never sent.

    Its id is not reused.

    Covers REQ-BOUND-UNSENT, REQ-BYTES-NOREUSE and REQ-STOP-CLEAN.
    """
    rig = Rig().ready()
    call, ping = rig.acquire("a"), rig.ping()
    call.abandon()
    ping.abandon()
    assert rig.sent() == []
    assert rig.acquire("b").request.id == 3
    assert not call.waiter.done
    rig.lose()
    offline = rig.acquire("c")
    offline.abandon()
    rig.ready()
    assert [frame["key"] for _, frame in rig.sent()] == [b"b"]


def test_an_acquire_abandoned_after_it_was_written_is_cancelled() -> None:
    """REQ-BOUND-CANCEL REQ-BOUND-GIVENUP REQ-STOP-CLEAN: abandoned acquires are cancelled.

    If the acquire was already sent, the client sends a cancel request and ignores any late reply.
    """
    for late in ("granted", "timed_out", "overloaded", None):
        rig = Rig().ready()
        call = rig.acquire("b", "a")
        rig.output()
        call.abandon()
        cancel = only(rig.sent())
        assert cancel == ("cancel", {"request_id": 2, "acquire_id": 1, "key": b"a"})
        if late == "granted":
            rig.reply("granted", request_id=1, token=5, waited_ms=0)
        elif late is not None:
            rig.reply(late, request_id=1)
        rig.reply("cancelled", request_id=2)
        assert not rig.disconnects
        assert not call.waiter.done
        assert rig.core._requests.pending == {}
        assert rig.core._tickets.held == {}


def test_cancelling_after_the_grant_was_read_releases_the_ticket() -> None:
    """REQ-STOP-READ: cancelling an acquire after its grant arrives releases the ticket."""
    rig = Rig().ready()
    call = rig.acquire("a")
    rig.output()
    rig.reply("granted", request_id=1, token=5, waited_ms=0)
    call.abandon()
    assert rig.sent() == [("release", {"request_id": 2, "token": 5, "key": b"a"})]
    rig.reply("released", request_id=2)
    assert rig.core._requests.pending == {}


def test_pending_requests_are_resent_in_id_order() -> None:
    """After reconnecting, the client resends its unanswered requests in id order.

    It then sends an extend request for each ticket to check that the ticket is still held.

    Covers REQ-RESEND-ALL, REQ-RESEND-ALWAYS and REQ-RESEND-CHECK.
    """
    rig = Rig().ready()
    fixed = rig.hold("f", token=9)
    renewed = rig.hold("r", token=4, lease=30, auto=True)
    gone = rig.hold("g", token=6)
    waiting, ping = rig.acquire("w"), rig.ping()
    given_up = rig.acquire("u")
    rig.release(gone)
    first = rig.output()
    given_up.abandon()
    rig.output()
    answered = rig.acquire("x", wait=0)
    rig.output()
    rig.reply("timed_out", request_id=answered.request.id)
    rig.lose()
    while_away = rig.acquire("y")
    rig.ready()
    frames = rig.sent()
    assert [(name, f.get("request_id", f.get("echo"))) for name, f in frames] == [
        ("acquire", waiting.request.id),
        ("ping", ping.request.id),
        ("release", gone.release_request.id),
        ("cancel", 8),
        ("acquire", while_away.request.id),
        ("extend", 11),  # in token order
        ("extend", 12),
    ]
    assert [frames[5][1]["token"], frames[6][1]["token"]] == [4, 9]
    assert frames[5][1]["lease_ms"] == 30_000  # it is auto-extended
    assert frames[6][1]["lease_ms"] == 1  # only queries the remaining time
    assert waiting.request.frame in first
    assert fixed.token != renewed.token


def test_resent_bytes_are_the_same() -> None:
    """REQ-RESEND-ALL: requests are resent byte for byte after every reconnect."""
    rig = Rig().ready()
    rig.acquire("w", wait=60)
    rig.acquire("a", "b")
    rig.ping()
    first = rig.output()
    for _ in range(5):
        rig.lose()
        rig.ready()
        assert rig.output() == first


def test_pending_extend_is_sent_again_and_not_doubled() -> None:
    """REQ-RESEND-CHECK: a ticket never has more than one extend request in flight."""
    rig = Rig().ready()
    ticket = rig.hold("h")
    call = rig.extend(ticket)
    first = rig.output()
    rig.lose()
    rig.ready()
    assert rig.output() == first
    rig.reply("extended", request_id=call.request.id, lease_ms=10_000)
    assert call.waiter.value is None


def test_a_reconnect_detects_tickets_that_ended_while_offline() -> None:
    """After reconnecting, the client detects tickets that were lost during the outage.

    Covers REQ-RESEND-CHECK and REQ-LOST-NOTHELD.
    """
    rig = Rig().ready()
    ticket = rig.hold("h")
    rig.lose()
    rig.ready()
    name, frame = only(rig.sent())
    assert (name, frame["lease_ms"]) == ("extend", 1)
    before = ticket.expires_ns
    rig.reply("extended", request_id=frame["request_id"], lease_ms=4000)
    assert ticket.expires_ns == before  # the expiry never decreases
    rig.lose()
    rig.ready()
    name, frame = only(rig.sent())
    rig.reply("not_held", request_id=frame["request_id"])
    assert ticket.lost_reason.value == "not_held"
    assert rig.ended == []
    assert "lost" in rig.kinds()


def test_long_waits_and_own_keys_are_warned_about() -> None:
    """A call causes one warning after 10 s, which says whether the client holds the key itself.

    Covers REQ-EVENT-LONGWAIT, REQ-EVENT-OWNKEY and REQ-EVENT-QUIET.
    """
    rig = Rig().ready(keepalive_s=60)
    rig.hold("mine", lease=60)
    rig.acquire("mine", "other", wait=30)
    rig.acquire("shared", wait=30)
    rig.at(5)
    rig.hold("shared", token=8, lease=60)  # as if another thread had its turn
    rig.at(4.9)
    assert rig.warnings() == []
    rig.at(15)
    own, shared = rig.warnings()
    assert "10 s, which this client holds itself" in own
    assert shared == "still waiting for 'shared' after 10 s"


def test_a_released_ticket_is_in_no_reference_cycle() -> None:
    """A released ticket is not part of a reference cycle.

    Otherwise every ticket would have to be freed by the cyclic garbage collector.
    """
    rig = Rig().ready()
    ticket = rig.hold("k")
    rig.release(ticket)
    _, frame = only(rig.sent())
    rig.reply("released", request_id=frame["request_id"])
    assert ticket.acquire is None
    assert ticket.release_request.ticket is None


def test_deadlines_of_settled_requests_do_not_pile_up() -> None:
    """Deadlines for completed requests must not accumulate in the heap."""
    rig = Rig().ready()
    for n in range(2000):
        ticket = rig.hold("k", token=n + 1, lease=30)
        rig.release(ticket)
        _, frame = only(rig.sent())
        rig.reply("released", request_id=frame["request_id"])
    assert len(rig.core._deadlines._heap) + len(rig.core._deadlines._new) < 600
    assert rig.core._requests.pending == {}


def test_a_call_that_ends_without_a_server_says_why() -> None:
    """REQ-ERROR-CAUSE: if a call times out during an outage, its error explains why.

    The error's `__cause__` is the connection failure.
    """
    rig = Rig().ready()
    rig.lose()
    calls = [rig.ping(), rig.acquire("k", wait=5)]
    while not all(call.waiter.done for call in calls):
        rig.until_connecting()
        rig.lose("refused")
        rig.at(0.1)
    for call in calls:
        cause = call.waiter.error.__cause__
        assert isinstance(cause, ConnectionFailedError)
        assert "refused" in str(cause)
