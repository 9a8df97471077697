"""Tests tickets: expiry, extension, loss and release."""

import pytest
from rig import MS, Rig, S, expiry, only
from ticketing import InvalidArgumentError, LostReason
from ticketing._core.records import TicketState


@pytest.mark.parametrize(
    ("waited_ms", "lease_ms"), [(0, 1), (0, 1000), (48_000, 1000), (7, 30_000), (0, 4_294_967_294)]
)
def test_expiry_is_the_send_time_plus_wait_and_lease_less_a_margin(
    waited_ms: int, lease_ms: int
) -> None:
    """REQ-TICKET-EXPIRY: the expiry time is calculated from when the request was queued.

    It does not depend on when the reply arrives.
    """
    rig = Rig().ready(keepalive_s=3600)
    queued = rig.now
    call = rig.acquire("k", lease=lease_ms / 1000)
    rig.output()
    rig.at(waited_ms / 1000)
    rig.reply("granted", request_id=call.request.id, token=1, waited_ms=waited_ms)
    assert abs(call.waiter.value.expires_ns - expiry(queued, waited_ms, lease_ms)) <= 1


def test_a_fast_server_clock_does_not_prolong_the_lease() -> None:
    """REQ-TICKET-ARRIVAL: the server's clock gains 8.3 % during a wait of five minutes."""
    rig = Rig().ready(keepalive_s=3600)
    call = rig.acquire("k", lease=30, auto=True)
    rig.output()
    rig.jump(300)
    rig.reply("granted", request_id=call.request.id, token=1, waited_ms=324_900)
    assert call.waiter.value.expires_ns == expiry(rig.now, 0, 30_000)
    assert call.waiter.value.extend_ns == rig.now + 10_000_000_000


def test_expiry_counts_from_the_latest_resend() -> None:
    """REQ-TICKET-EXPIRY: after a resend, expiry is calculated from the resend time.

    The server measures `waited_ms` from the arrival of the resent request.
    """
    rig = Rig().ready()
    call = rig.acquire("k", lease=10)
    rig.output()
    rig.at(2)
    rig.lose()
    rig.at(0.3)
    rig.until_connecting()
    rig.at(0.5)
    rig.greet()
    queued = rig.now
    rig.welcome()
    rig.output()
    rig.at(0.2)
    rig.reply("granted", request_id=call.request.id, token=1, waited_ms=100)
    assert call.waiter.value.expires_ns == expiry(queued, 100, 10_000)


def test_acquire_fails_if_the_grant_is_read_after_its_lease_has_expired() -> None:
    """REQ-TICKET-LATE: `acquire` fails if the client reads the grant too late.

    By that time, the lease has already expired.
    """
    rig = Rig().ready()
    call = rig.acquire("k", lease=1)
    rig.output()
    rig.jump(0.998)
    rig.reply("granted", request_id=call.request.id, token=1, waited_ms=0)
    assert call.waiter.kind == "lost"
    assert rig.core._tickets.held == {}
    assert rig.sent() == []
    call = rig.acquire("k", lease=1)
    rig.output()
    rig.jump(0.997)
    rig.reply("granted", request_id=call.request.id, token=2, waited_ms=0)
    assert call.waiter.value.token == 2


def long_wait(rig: Rig, lease: float = 1, auto: bool | None = None, wait: float | None = None):
    call = rig.acquire("k", lease=lease, auto=auto, wait=wait)
    rig.output()
    rig.at(60)
    rig.output()
    rig.reply("granted", request_id=call.request.id, token=1, waited_ms=60_000)
    return call


def test_a_grant_after_a_long_wait_is_confirmed_before_it_is_delivered() -> None:
    """REQ-TICKET-LONGWAIT: after a long wait, a ticket is extended before it is returned.

    A wait counts as long if the 0.2 % clock drift margin would exceed a tenth of the lease.
    """
    rig = Rig().ready(keepalive_s=3600)
    call = long_wait(rig)
    queued = rig.now
    assert not call.waiter.done
    name, frame = only(rig.sent())
    assert (name, frame["lease_ms"], frame["token"]) == ("extend", 1000, 1)
    rig.at(0.25)
    rig.reply("extended", request_id=frame["request_id"], lease_ms=1000)
    assert call.waiter.value.expires_ns == expiry(queued, 0, 1000)
    # Boundary case: with a 49 s wait and a 1 s lease, the clock drift margin (0.2 % of 50 s) is
    # exactly a tenth of the lease.
    rig = Rig().ready(keepalive_s=3600)
    call = rig.acquire("k", lease=1)
    rig.output()
    rig.at(49)
    rig.reply("granted", request_id=call.request.id, token=1, waited_ms=49_000)
    assert call.waiter.done


@pytest.mark.parametrize("end", ["not_held", "dropped", "late"])
def test_acquire_fails_as_lost_if_its_grant_cannot_be_confirmed(end: str) -> None:
    """An acquire fails with LostError if its grant can't be confirmed.

    After a long wait, the client confirms a grant by sending an extend request.

    Covers REQ-TICKET-LONGWAIT and REQ-TICKET-LATE.
    """
    rig = Rig().ready(keepalive_s=3600)
    call = long_wait(rig)
    frame = only(rig.sent())[1]
    if end == "not_held":
        rig.reply("not_held", request_id=frame["request_id"])
    elif end == "dropped":
        rig.reply("dropped", token=1, reason=1)
    else:
        rig.jump(0.999)
        rig.reply("extended", request_id=frame["request_id"], lease_ms=1000)
    assert call.waiter.kind == "lost"


def test_a_confirmation_is_resent_after_a_reconnect_and_can_be_cancelled() -> None:
    """The extend request that confirms a grant is resent after a reconnect.

    If the caller then cancels the acquire, the ticket is released.

    Covers REQ-TICKET-LONGWAIT, REQ-RESEND-ALL and REQ-STOP-READ.
    """
    rig = Rig().ready(keepalive_s=3600)
    call = long_wait(rig)
    first = rig.output()
    rig.lose()
    rig.ready()
    assert rig.output() == first
    call.abandon()
    assert rig.names() == ["release"]
    rig.reply("extended", request_id=2, lease_ms=1000)  # The reply was already in flight.
    assert not rig.disconnects
    assert not call.waiter.done


def test_the_wait_timeout_applies_while_a_grant_is_being_confirmed() -> None:
    """REQ-BOUND-WAIT: the wait timeout still applies while the client confirms a grant.

    After a long wait, the client confirms a grant by sending an extend request.
    """
    rig = Rig().ready(keepalive_s=3600)
    call = long_wait(rig, wait=61)
    rig.output()
    rig.at(2)
    assert call.waiter.kind == "timeout"
    assert rig.names() == ["release"]


def test_a_lease_is_renewed_after_each_third_of_its_duration() -> None:
    """A lease is renewed automatically each time a third of it has elapsed.

    Covers REQ-DEFAULT-LEASE, REQ-LOST-ONEEXTEND and REQ-TICKET-EXTENDED.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=30, auto=True)
    for _ in range(5):
        rig.at(9.999)
        assert rig.sent() == []
        rig.at(0.001)
        queued = rig.now
        name, frame = only(rig.sent())
        assert (name, frame["lease_ms"]) == ("extend", 30_000)
        rig.reply("extended", request_id=frame["request_id"], lease_ms=30_000)
        assert ticket.expires_ns == expiry(queued, 0, 30_000)
    assert ticket.state is TicketState.HELD
    assert rig.kinds().count("extended") == 5


def test_a_failed_renewal_is_retried_until_the_lease_expires() -> None:
    """REQ-LOST-RETRY REQ-LOST-EXPIRED: renewals are retried until the lease expires.

    A new request is sent 1 s after each failure.
    """
    rig = Rig(reply_timeout_ms=2000).ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=30, auto=True)
    ids = []
    began = rig.now
    while ticket.state is TicketState.HELD:
        rig.until(rig.core.next_deadline_ns() or 0)
        ids += [(frame["request_id"], rig.now - began) for _, frame in rig.sent()]
    assert ticket.lost_reason is LostReason.EXPIRED
    assert rig.now == ticket.expires_ns
    times = [when / S for _, when in ids]
    assert times == [10, 13, 16, 19, 22, 25, 28]
    assert len({request_id for request_id, _ in ids}) == len(ids)


def test_fixed_leases_are_not_extended() -> None:
    """REQ-DEFAULT-FIXED REQ-LOST-EXPIRED: with `auto_extend` off, a lease is not renewed.

    The ticket is lost when the lease expires.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=30, auto=False)
    rig.at(29.939)
    assert rig.sent() == []
    assert ticket.state is TicketState.HELD
    rig.at(0.001)
    assert ticket.state is TicketState.LOST
    assert rig.kinds()[-1] == "lost"


def test_extend_moves_expires_at_only_forward() -> None:
    """REQ-TICKET-EXTENDED: extending a lease never makes the ticket expire sooner."""
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=10)
    before = ticket.expires_ns
    call = rig.extend(ticket, 2)
    queued, frame = rig.now, only(rig.sent())[1]
    assert frame["lease_ms"] == 2000
    rig.reply("extended", request_id=frame["request_id"], lease_ms=2000)
    assert call.waiter.value is None
    assert ticket.expires_ns == before
    call = rig.extend(ticket, 60)
    queued = rig.now
    rig.output()
    rig.at(1)
    rig.reply("extended", request_id=call.request.id, lease_ms=60_000)
    assert ticket.expires_ns == expiry(queued, 0, 60_000)


def test_a_tickets_extends_are_sent_one_at_a_time() -> None:
    """A ticket's extend requests are sent one at a time.

    Covers REQ-LOST-ONEEXTEND and REQ-BYTES-ORDER.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k")
    one, two, three = rig.extend(ticket, 11), rig.extend(ticket, 12), rig.extend(ticket, 13)
    two.abandon()
    assert [f["lease_ms"] for _, f in rig.sent()] == [11_000]
    rig.reply("extended", request_id=one.request.id, lease_ms=11_000)
    assert [f["lease_ms"] for _, f in rig.sent()] == [13_000]
    rig.reply("extended", request_id=three.request.id, lease_ms=13_000)
    assert one.waiter.value is None
    assert three.waiter.value is None
    assert not two.waiter.done
    with pytest.raises(InvalidArgumentError):
        rig.extend(ticket, 0)


def test_a_not_held_reply_to_an_extend_marks_the_ticket_as_lost() -> None:
    """A `not_held` reply to an extend request marks the ticket as lost.

    The client emits a single `lost` event, and does not send a release request.

    Covers REQ-LOST-NOTHELD, REQ-LOST-EXTEND, REQ-SCOPE-DROPPED and REQ-LOST-ONCE.
    """
    rig = Rig().ready()
    ticket = rig.hold("k")
    ticket.listeners["listener"] = None
    call, waits = rig.extend(ticket), rig.extend(ticket)
    rig.output()
    rig.reply("not_held", request_id=call.request.id)
    assert call.waiter.kind == "lost"
    assert waits.waiter.kind == "lost"
    assert rig.ended == [ticket]
    assert rig.extend(ticket).waiter.kind == "lost"
    assert rig.release(ticket).kind == "lost"
    rig.at(20)
    assert rig.kinds().count("lost") == 1
    assert rig.ended == [ticket]
    assert "release" not in rig.names()


@pytest.mark.parametrize(
    ("code", "reason"),
    [(1, LostReason.LEASE_OVER), (2, LostReason.OPERATOR), (3, LostReason.OTHER_CLIENT)],
)
def test_a_dropped_frame_marks_the_ticket_as_lost(code: int, reason: LostReason) -> None:
    """REQ-LOST-DROP REQ-SCOPE-DROPPED: a `dropped` frame marks the ticket as lost.

    A later `release` call reports the loss without sending a request.
    """
    rig = Rig().ready()
    ticket = rig.hold("k")
    extend = rig.extend(ticket)
    rig.output()
    rig.reply("dropped", token=7, reason=code)
    assert ticket.lost_reason is reason
    assert extend.waiter.kind == "lost"
    release = rig.release(ticket)
    assert release.kind == "lost"
    assert release.error.reason is reason
    assert rig.sent() == []
    # Frames that were still in flight are ignored.
    rig.reply("extended", request_id=extend.request.id, lease_ms=1)
    rig.reply("dropped", token=7, reason=1)
    assert not rig.disconnects
    assert rig.kinds().count("lost") == 1


def test_release_after_expires_at_is_sent() -> None:
    """REQ-SCOPE-EXPIRED REQ-BOUND-LATE: releasing an expired ticket still sends a request.

    The call fails with `lost`, regardless of the server's reply.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=2)
    rig.jump(3)
    release = rig.release(ticket)
    name, frame = only(rig.sent())
    assert (name, frame["token"]) == ("release", 7)
    assert not release.done
    rig.reply("released", request_id=frame["request_id"])
    assert release.kind == "lost"
    assert rig.release(ticket).kind == "lost"
    assert rig.sent() == []


def test_drop_after_expires_at_stops_the_release() -> None:
    """REQ-SCOPE-DROPPED: no release request is sent for a ticket the server has dropped.

    This holds even if the ticket had already expired on the client.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=2)
    rig.at(3)
    rig.reply("dropped", token=7, reason=1)
    assert rig.release(ticket).kind == "lost"
    assert rig.sent() == []


def test_repeated_releases_send_one_request() -> None:
    """Repeated `release` calls all succeed, but send only one request and emit one event.

    Covers REQ-SCOPE-IDEMPOTENT, REQ-LOST-ONCE and REQ-EVENT-HOOK.
    """
    rig = Rig().ready()
    ticket = rig.hold("k")
    rig.at(1.5)
    one, two = rig.release(ticket), rig.release(ticket)
    assert rig.sent() == [("release", {"request_id": 2, "token": 7, "key": b"k"})]
    rig.reply("dropped", token=7, reason=1)  # never lost after release was called
    rig.reply("released", request_id=2)
    assert one.value is None
    assert two.value is None
    assert rig.release(ticket).value is None
    assert rig.sent() == []
    assert rig.extend(ticket).waiter.kind == "not_held"
    assert rig.kinds() == ["connected", "granted", "released"]
    assert rig.events[-1].held == pytest.approx(1.5)


def test_release_of_a_set_names_the_first_key() -> None:
    """REQ-BYTES-FIRSTKEY: extend and release requests identify a set by its first key."""
    rig = Rig(key_prefix=b"p/").ready()
    ticket = rig.hold("b", b"\xff", "a")
    assert ticket.shown_keys == ("a", "b", b"\xff")
    rig.extend(ticket)
    rig.release(ticket)
    assert [f["key"] for _, f in rig.sent()] == [b"p/a", b"p/a"]


def test_a_not_held_reply_to_a_first_release_raises_lost_error() -> None:
    """REQ-RESEND-RELEASED: a release fails with LostError if the reply is `not_held`.

    This applies only if the request has not been resent.
    """
    rig = Rig().ready()
    ticket = rig.hold("k")
    release = rig.release(ticket)
    rig.output()
    rig.reply("not_held", request_id=2)
    assert release.kind == "lost"


@pytest.mark.parametrize("written", [True, False])
def test_a_not_held_reply_to_a_resent_release_counts_as_success(written: bool) -> None:
    """REQ-RESEND-RELEASED: a `not_held` reply to a resent release counts as success.

    This applies only if the original request was actually written to a socket.
    """
    rig = Rig().ready()
    ticket = rig.hold("k")
    release = rig.release(ticket)
    if written:
        rig.output()
    rig.lose()
    rig.ready()
    assert rig.names() == ["release"]
    rig.reply("not_held", request_id=2)
    if written:
        assert release.value is None
    else:
        assert release.kind == "lost"


@pytest.mark.parametrize(("lease", "bound"), [(600, 10), (10, 9.98), (0.5, 1.0)])
def test_a_release_without_a_reply_returns_with_a_warning(lease: float, bound: float) -> None:
    """A `release` call succeeds with a warning if the server doesn't reply in time.

    The request is still resent on each new connection until the server replies.

    Covers REQ-BOUND-RELEASE, REQ-BOUND-QUEUED and REQ-RESEND-ALWAYS.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=lease)
    release = rig.release(ticket)
    rig.output()
    rig.at(bound - 0.001)
    assert not release.done
    rig.at(0.001)
    assert release.value is None
    assert "stays queued" in only(rig.warnings())
    assert rig.release(ticket).value is None
    rig.lose()
    rig.ready()
    assert rig.names() == ["release"]  # until it is answered
    rig.reply("not_held", request_id=2)
    assert rig.release(ticket).value is None
    rig.lose()
    rig.ready()
    assert rig.sent() == []


def test_release_offline_is_sent_later() -> None:
    """REQ-SCOPE-UNTIED: a release request made while offline is sent after reconnecting."""
    rig = Rig().ready()
    ticket = rig.hold("k")
    rig.lose()
    release = rig.release(ticket)
    rig.ready()
    assert rig.names() == ["release"]
    rig.reply("released", request_id=2)
    assert release.value is None


def test_release_does_not_wait_for_a_pending_extend() -> None:
    """REQ-BYTES-ORDER: `release` doesn't wait for the reply to an earlier extend request."""
    rig = Rig().ready()
    ticket = rig.hold("k")
    extend, deferred = rig.extend(ticket), rig.extend(ticket)
    release = rig.release(ticket)
    assert rig.names() == ["extend", "release"]
    assert deferred.waiter.kind == "not_held"
    rig.reply("extended", request_id=extend.request.id, lease_ms=10_000)
    assert extend.waiter.value is None
    rig.reply("released", request_id=3)
    assert release.value is None


def test_a_ticket_expires_on_the_client_before_it_does_on_the_server() -> None:
    """A ticket always expires on the client before it expires on the server.

    This holds even if the client stalls before or after reading the grant.
    """
    lease_ms = 1000
    for before_ms in range(0, 1500, 60):
        for after_ms in range(0, 1500, 60):
            rig = Rig().ready(keepalive_s=3600)
            call = rig.acquire("k", lease=1)
            rig.output()
            begin = rig.now  # The earliest possible time of the grant.
            rig.jump(before_ms / 1000)
            rig.reply("granted", request_id=1, token=1, waited_ms=0)
            if not isinstance(call.waiter.outcomes[0], Exception):
                ticket = call.waiter.value
                rig.jump(after_ms / 1000)
                rig.core.on_time(rig.now)
                rig.run()
                if ticket.state is TicketState.HELD:
                    assert rig.now < begin + lease_ms * MS
                assert ticket.expires_ns < begin + lease_ms * MS


def test_a_forgotten_ticket_is_neither_renewed_nor_released() -> None:
    """REQ-TICKET-REACH: the work that the ticket protects may still be running."""
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=30, auto=True)
    rig.core.forget(ticket)
    rig.at(29.9)
    assert (rig.sent(), ticket.state) == ([], TicketState.HELD)
    rig.at(0.1)
    assert (rig.sent(), ticket.state) == ([], TicketState.LOST)
    dropped, lost = rig.warnings()
    assert dropped.startswith("the program dropped the ticket for 'k' without releasing it")
    assert lost.endswith("its lease ended after the program had dropped it")


def test_a_renewal_in_flight_is_a_forgotten_tickets_last() -> None:
    """REQ-TICKET-REACH"""
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=30, auto=True)
    rig.at(10)
    _, renewal = only(rig.sent())
    rig.core.forget(ticket)
    rig.reply("extended", request_id=renewal["request_id"], lease_ms=30_000)
    rig.at(30)
    assert (rig.sent(), ticket.state) == ([], TicketState.LOST)
