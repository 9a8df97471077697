"""Tests handing over tickets and adopting them."""

import pytest
from rig import Rig, expiry, only
from ticketing import InvalidArgumentError, LostError, NotHeldError


def test_another_client_can_adopt_a_handed_over_ticket() -> None:
    """One client can hand a ticket over, and another can adopt it.

    The first client then sends no more requests for the ticket.

    Covers REQ-HANDOVER-FORM, REQ-HANDOVER-ENDS and REQ-HANDOVER-ADOPT.
    """
    rig = Rig(key_prefix=b"p/").ready(keepalive_s=3600)
    ticket = rig.hold("a b%\u00e9~", "z", lease=30, auto=True)
    reference = rig.hand_over(ticket)
    assert reference == "7:p%2Fa%20b%25%C3%A9~"
    assert rig.release(ticket).value is None
    assert rig.extend(ticket).waiter.kind == "not_held"
    with pytest.raises(NotHeldError, match="handed over"):
        rig.hand_over(ticket)
    rig.at(40)
    assert rig.sent() == []
    rig.reply("dropped", token=7, reason=1)
    assert "lost" not in rig.kinds()

    other = Rig(key_prefix=b"q/").ready()
    call = other.adopt(reference, lease=5)
    queued = other.now
    assert other.sent() == [
        (
            "extend",
            {"request_id": 1, "token": 7, "lease_ms": 5000, "key": "p/a b%é~".encode()},
        )
    ]
    other.at(1)
    other.reply("extended", request_id=1, lease_ms=9000)
    adopted = call.waiter.value
    assert adopted.shown_keys == ("p/a b%é~",)
    assert adopted.expires_ns == expiry(queued, 0, 9000)
    other.release(adopted)
    assert other.sent()[0][1]["key"] == "p/a b%é~".encode()


@pytest.mark.parametrize("written", [True, False])
def test_hand_over_is_immediate(written: bool) -> None:
    """REQ-HANDOVER-ENDS REQ-HANDOVER-UNANSWERED: `hand_over` returns immediately.

    It does not wait for pending extend requests.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=30, auto=True)
    extends = [rig.extend(ticket), rig.extend(ticket)]
    if written:
        assert rig.names() == ["extend"]
    assert rig.hand_over(ticket) == "7:k"
    assert [extend.waiter.kind for extend in extends] == ["not_held", "not_held"]
    assert rig.names() == []
    if written:
        expires_ns = ticket.expires_ns
        rig.at(1)
        rig.reply("extended", request_id=extends[0].request.id, lease_ms=30_000)
        assert ticket.expires_ns == expires_ns
    rig.lose()
    rig.ready(keepalive_s=3600)
    rig.at(60)
    assert rig.names() == []
    assert "lost" not in rig.kinds()


def test_handing_over_a_lost_ticket_raises() -> None:
    """REQ-HANDOVER-ENDS: handing over an expired ticket raises LostError."""
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("k", lease=30)
    rig.jump(30)
    with pytest.raises(LostError):
        rig.hand_over(ticket)


@pytest.mark.parametrize(("lease", "lease_ms"), [(None, 30_000), (27, 27_000)])
def test_adopt_renews_whatever_the_lease(lease: int | None, lease_ms: int) -> None:
    """REQ-HANDOVER-LEASE: by default, an adopted ticket is renewed automatically."""
    rig = Rig().ready(keepalive_s=3600)
    call = rig.adopt("9:k", lease=lease, auto=None)
    assert only(rig.sent())[1]["lease_ms"] == lease_ms
    rig.reply("extended", request_id=1, lease_ms=lease_ms)
    assert call.waiter.value.auto_extend
    rig.at(10)
    assert rig.names() == ["extend"]


def test_adopt_fails_if_the_ticket_is_gone_or_no_reply_arrives() -> None:
    """`adopt` fails if the ticket no longer exists or the server doesn't reply.

    Covers REQ-HANDOVER-ADOPT and REQ-BOUND-REPLY.
    """
    rig = Rig().ready(keepalive_s=3600)
    call, silent = rig.adopt("9:k"), rig.adopt("8:k")
    rig.output()
    rig.reply("not_held", request_id=1)
    assert call.waiter.kind == "not_held"
    rig.at(10)
    assert silent.waiter.kind == "connection"
    rig.reply("extended", request_id=2, lease_ms=1000)
    assert rig.core._tickets.held == {}


@pytest.mark.parametrize(
    "reference",
    [
        *("", "k", "0:k", "1:", "-1:k", "1:a b", "1:%4", "1:%zz", "18446744073709551616:k"),
        *("\u0661:k", "1:" + "a" * 129, None, b"1:k"),
    ],
)
def test_adopt_rejects_a_malformed_reference(reference: str) -> None:
    """REQ-HANDOVER-FORM: `adopt` rejects a malformed reference without sending a request."""
    rig = Rig().ready()
    with pytest.raises(InvalidArgumentError, match="reference"):
        rig.adopt(reference)
    assert rig.sent() == []
