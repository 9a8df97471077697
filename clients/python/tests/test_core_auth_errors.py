"""Tests what the core does if authentication fails, with a scripted transport."""

import pytest
from rig import A, B, Rig, S, only
from ticketing._core.records import TicketState
from ticketing._wire import constants_gen as c


@pytest.mark.parametrize("code", sorted(c.ERRORS))
def test_errors_before_the_proof_only_rule_out_the_endpoint(code: int) -> None:
    """REQ-CONNECT-UNPROVEN: after a handshake error, the client tries the next endpoint.

    Until the server is authenticated, any error, even `taken_over`, may come from an impostor.
    """
    rig = Rig(endpoints=(A, B)).open()
    rig.greet()
    rig.error(code, text=b"no")
    assert rig.connects == [A, B]
    rig.greet()
    rig.welcome()
    assert rig.opened.value is None


def refuse(rig: Rig) -> None:
    """Make the next connection attempt fail with an authentication error."""
    rig.until_connecting()
    rig.greet()
    rig.output()
    rig.error(c.ERROR_AUTH_FAILED, text=b"wrong mac")


def test_an_auth_error_fails_calls_and_keeps_pending_cleanups() -> None:
    """An authentication error fails all pending calls.

    Release and cancel requests stay queued, and the client tries to reconnect every second so that
    it can send them.

    Covers REQ-CONNECT-AUTH, REQ-CONNECT-AUTHKEEP and REQ-CONNECT-AUTHRETRY.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket, left = rig.hold("h", lease=600), rig.hold("l", token=8, lease=600)
    calls = [rig.acquire("k"), rig.ping(), rig.extend(left), rig.extend(left), rig.adopt("9:x")]
    released = rig.release(ticket)
    rig.output()
    rig.lose()
    calls.append(rig.acquire("never sent"))
    refuse(rig)
    assert [call.waiter.kind for call in calls] == ["auth"] * 6
    assert released.kind == "auth"
    assert "TICKETING_SECRET" in str(released.error)
    for _ in range(3):
        seen = len(rig.connects)
        rig.at(0.999)
        assert len(rig.connects) == seen
        rig.at(0.001)
        assert len(rig.connects) == seen + 1
        refuse(rig)
    again = rig.release(ticket)
    assert not again.done
    rig.greet()  # The call has started a round.
    rig.welcome(keepalive_s=3600)
    frames = rig.sent()
    assert [name for name, _ in frames] == ["release", "cancel", "extend"]
    assert frames[1][1]["acquire_id"] == calls[0].request.id
    rig.reply("not_held", request_id=frames[0][1]["request_id"])
    rig.reply("cancelled", request_id=frames[1][1]["request_id"])
    assert again.value is None
    assert rig.release(ticket).value is None


def test_an_auth_error_without_cleanups_pauses_reconnects_until_the_next_call() -> None:
    """REQ-CONNECT-AUTH: calls fail with AuthError if the server rejects the secret."""
    rig = Rig(endpoints=(A, B)).ready()
    call = rig.ping()
    rig.lose()
    rig.until_connecting()
    rig.greet()
    rig.error(c.ERROR_AUTH_FAILED)
    rig.lose("refused")
    assert call.waiter.kind == "auth"
    seen = len(rig.connects)
    rig.at(60)
    assert len(rig.connects) == seen
    later = rig.acquire("k")
    assert len(rig.connects) == seen + 1
    rig.greet()
    rig.welcome()
    assert rig.names() == ["acquire"]
    assert not later.waiter.done


@pytest.mark.parametrize(("lease", "kept_s"), [(10, 40), (100, 100)])
def test_cleanups_are_discarded_if_authentication_keeps_failing(
    lease: float, kept_s: float
) -> None:
    """REQ-CONNECT-AUTHRETRY: retries after an authentication error eventually stop.

    The client retries for the duration of the lease or 40 s, whichever is longer.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("h", lease=lease)
    rig.acquire("k", lease=lease)
    rig.release(ticket)
    rig.output()
    called_ns = rig.now
    rig.lose()
    seen = 0
    while len(rig.connects) > seen:
        seen = len(rig.connects)
        refuse(rig)
        last_ns = rig.now
        rig.at(1)
    assert kept_s * S <= last_ns - called_ns <= (kept_s + 1.1) * S
    assert rig.release(ticket).value is None


def test_an_auth_error_fails_an_acquire_whose_grant_is_being_confirmed() -> None:
    """REQ-CONNECT-AUTHKEEP: an authentication error doesn't leak a newly granted ticket.

    The error arrives while the client is confirming the lease with an extend request. The acquire
    call fails, and the client releases the ticket after reconnecting.
    """
    rig = Rig().ready(keepalive_s=3600)
    call = rig.acquire("k", lease=1)
    rig.output()
    rig.at(60)
    rig.reply("granted", request_id=call.request.id, token=1, waited_ms=60_000)
    assert rig.names() == ["extend"]
    rig.lose()
    refuse(rig)
    assert call.waiter.kind == "auth"
    rig.at(1)
    rig.greet()
    rig.welcome()
    assert rig.names() == ["release"]


def test_a_held_ticket_outlives_an_auth_error() -> None:
    """REQ-CONNECT-AUTH: a held ticket survives a temporary authentication failure.

    The client retries the lease extension every second until it succeeds.
    """
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold("h", lease=30, auto=True)
    rig.lose()
    for _ in range(10):
        rig.at(1.1)
        refuse(rig)
    rig.at(1.1)
    rig.greet()
    rig.welcome()
    extend = only(rig.sent())[1]
    rig.reply("extended", request_id=extend["request_id"], lease_ms=30_000)
    assert ticket.state is TicketState.HELD
    assert ticket.expires_ns > rig.now + 25 * S


def test_a_wrong_secret_fails_opening_with_auth() -> None:
    rig = Rig(connect_for_ms=60_000).open()
    rig.greet()
    rig.welcome(secret=b"other")
    assert rig.opened.kind == "auth"


def test_no_auth_error_is_raised_if_another_server_accepts_the_secret() -> None:
    """REQ-CONNECT-AUTH: AuthError is not raised if another server accepts the secret."""
    rig = Rig(endpoints=(A, B)).open()
    rig.greet()
    rig.error(c.ERROR_AUTH_FAILED)
    rig.greet()
    rig.welcome(role=3)
    rig.at(1)
    assert rig.opened.kind == "connection"
