"""Tests what closing a client does to its tickets and requests."""

import pytest
from rig import Rig
from ticketing import LostReason
from ticketing.events import Lost


def test_close_sends_its_cleanups_in_one_write_ordered_by_acquire_id() -> None:
    """Closing the client cancels pending acquires and releases held tickets.

    The cancel and release requests are sent in one batch, in the same order as the original acquire
    requests.

    Covers REQ-SHUT-ORDER and REQ-SHUT-PENDING.
    """
    rig = Rig().ready()
    first = rig.acquire("w1")
    held = rig.hold("h1", token=50)
    second = rig.acquire("w2", "w0")
    adopted = rig.adopt("40:x")
    rig.output()
    rig.reply("extended", request_id=adopted.request.id, lease_ms=10_000)
    later = rig.hold("h2", token=30)
    released, given_up = rig.hold("h3", token=20), rig.acquire("w3")
    rig.output()
    release = rig.release(released)
    given_up.abandon()
    pending = rig.output()
    assert pending
    unsent, ping = rig.acquire("w4"), rig.ping()
    closed = rig.close()
    frames = rig.sent()
    assert [(name, f.get("acquire_id", f.get("token"))) for name, f in frames] == [
        ("cancel", first.request.id),
        ("release", 50),
        ("cancel", second.request.id),
        ("release", 40),
        ("release", 30),
    ]
    assert frames[2][1]["key"] == b"w0"
    ids = [f["request_id"] for _, f in frames]
    assert ids == list(range(ids[0], ids[0] + 5))
    for call in (first, second, unsent, ping):
        assert call.waiter.kind == "closed"
    assert not closed.done
    for request_id in sorted(rig.core._requests.pending):
        request = rig.core._requests.pending.get(request_id)
        if request is None:
            continue
        if request.op == ord("R"):
            rig.reply("released", request_id=request_id)
        elif request.op == ord("C"):
            rig.reply("cancelled", request_id=request_id)
    assert closed.value is None
    assert release.value is None
    assert rig.disconnects == [1]
    assert rig.core.next_deadline_ns() is None
    for ticket in (held, later):
        assert rig.release(ticket).kind == "lost"
        assert rig.extend(ticket).waiter.kind == "lost"


@pytest.mark.parametrize("releases", [True, False])
def test_close_reports_held_tickets_as_lost(releases: bool) -> None:
    """REQ-SHUT-LOST: closing the client marks the tickets that it still holds as lost."""
    rig = Rig(release_on_close=releases).ready()
    ticket, released = rig.hold("a", token=7), rig.hold("b", token=8)
    rig.release(released)
    rig.output()
    for held in (ticket, released):
        held.listeners[lambda: None] = None
    rig.close()
    assert rig.ended == [ticket]
    assert ticket.lost_reason is LostReason.CLOSED
    assert rig.events[-1] == Lost(("a",), 7, LostReason.CLOSED)
    assert rig.warnings() == []
    assert rig.names() == ["release"] * releases


def test_close_waits_at_most_a_second_for_replies() -> None:
    """REQ-SHUT-BOUND REQ-SHUT-AFTER: `close` waits at most 1 s for the server to reply.

    Afterwards, `acquire`, `ping` and `adopt` raise ClosedError.
    """
    rig = Rig().ready()
    rig.hold("h")
    one, two = rig.close(), rig.close()
    assert rig.names() == ["release"]
    rig.at(0.999)
    assert not one.done
    rig.at(0.001)
    assert one.value is None
    assert two.value is None
    assert rig.close().value is None
    from ticketing import ClosedError

    for call in (rig.acquire, rig.ping, lambda: rig.adopt("1:k")):
        with pytest.raises(ClosedError):
            call()


@pytest.mark.parametrize("option", [None, False])
def test_close_leaves_held_tickets_to_their_leases(option) -> None:
    """REQ-SHUT-OPTION REQ-SHUT-LEFT: only the waiting request is ended on the server."""
    rig = Rig(release_on_close=option).ready()
    tickets = [rig.hold(key, token=9 - number) for number, key in enumerate("abcde")]
    call = rig.acquire("w")
    rig.output()
    closed = rig.close()
    assert (rig.names(), call.waiter.kind) == (["cancel"], "closed")
    rig.reply("cancelled", request_id=7)
    rig.at(0.999)
    assert not closed.done
    rig.at(0.001)
    assert closed.value is None
    (warning,) = rig.warnings()
    assert "5 unreleased tickets ('a', 'b', 'c' and 2 more)" in warning
    assert "release_on_close" in warning
    assert rig.release(tickets[0]).kind == "lost"
    assert rig.sent() == []


def test_close_ends_with_the_last_release_of_a_holder() -> None:
    """REQ-SHUT-OPTION: a caller that gives up just as its ticket arrives counts as a holder."""
    rig = Rig(release_on_close=None).ready()
    ticket, call = rig.hold("a", token=7), rig.acquire("b")
    rig.output()
    rig.reply("granted", request_id=call.request.id, token=8, waited_ms=0)
    closed = rig.close()
    release = rig.release(ticket)
    call.abandon()
    assert [fields["token"] for _, fields in rig.sent()] == [7, 8]
    rig.reply("released", request_id=3)
    assert (release.kind, closed.done) == ("lost", False)
    rig.reply("released", request_id=4)
    assert closed.value is None
    assert rig.warnings() == []


def test_close_offline_reconnects_at_once() -> None:
    """REQ-SHUT-OFFLINE: `close` doesn't wait for the end of a long back-off."""
    rig = Rig().ready()
    rig.hold("h", lease=600)
    for _ in range(8):
        rig.until_connecting()
        rig.lose()
    seen = len(rig.connects)
    closed = rig.close()
    assert len(rig.connects) == seen + 1
    assert rig.ready().names() == ["release"]
    rig.reply("released", request_id=2)
    assert closed.value is None


def test_close_offline_with_nothing_to_send_does_not_connect() -> None:
    """REQ-SHUT-IDLE: the client closes immediately."""
    rig = Rig().ready()
    rig.lose()
    seen = len(rig.connects)
    assert rig.close().value is None
    rig.at(10)
    assert len(rig.connects) == seen


def test_close_tries_to_reconnect_for_a_second_if_the_connection_breaks() -> None:
    """REQ-SHUT-BOUND REQ-SHUT-OFFLINE: `close` tries to reconnect for 1 s, and then never again."""
    rig = Rig().ready()
    rig.hold("h")
    closed = rig.close()
    rig.output()
    rig.lose()
    rig.at(0.999)
    assert (len(rig.connects), closed.done) == (2, False)
    rig.at(0.001)
    assert closed.value is None
    assert rig.core.next_deadline_ns() is None


def test_close_returns_at_once_after_an_auth_error() -> None:
    """REQ-SHUT-OFFLINE: a secret that is refused won't be accepted within the second."""
    rig = Rig().ready()
    rig.hold("h")
    rig.lose()
    closed = rig.close()
    rig.greet()
    rig.error(3)
    assert closed.value is None


def test_close_aborts_the_first_connection_attempt() -> None:
    """REQ-SHUT-ENDS: closing a client aborts its connection attempt and pending calls."""
    rig = Rig(connect_for_ms=60_000).open()
    call = rig.acquire("k")
    assert rig.close().value is None
    assert rig.opened.kind == "closed"
    assert call.waiter.kind == "closed"
    assert rig.disconnects == [1]
    assert rig.core.next_deadline_ns() is None


@pytest.mark.parametrize("connects", [False, True])
def test_an_abandoned_opening_logs_why_it_had_not_connected(connects: bool) -> None:
    rig = Rig(connect_for_ms=60_000).open()
    rig.lose("the certificate is not trusted")
    rig.until_connecting()
    if connects:
        rig.ready()
    rig.close()
    rig.close()
    warnings = [text for level, text in rig.logs if level == "warning"]
    assert ["not trusted" in text for text in warnings] == ([] if connects else [True])
