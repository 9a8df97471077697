"""Tests the cause that the error and the log line give for a lease that has run out."""

import pytest
from rig import Rig, only
from ticketing import LostReason
from ticketing._core.tickets import lost_error
from ticketing._wire import constants_gen as c

OFF = "its lease ended, and automatic renewal (auto_extend) is off"
UNCONFIRMED = "no renewal was confirmed in time"


def late(seconds):
    return f"the client ran at least {seconds} s late, because the program was blocked or paused"


def holding(lease=6, auto=True):
    rig = Rig().ready(keepalive_s=3600)
    return rig, rig.hold(lease=lease, auto=auto)


def block(rig, seconds):
    rig.jump(seconds)
    rig.at(0)


def assert_cause(rig, ticket, cause, reason="expired"):
    text = f"the ticket for 'k' with token 7 is lost ({reason}): {cause}"
    assert [line for line in rig.warnings() if "is lost" in line] == [text]
    error = rig.extend(ticket).waiter.error
    assert (str(error), error.reason) == (text, LostReason(reason))


def test_a_lease_that_is_not_renewed_says_so_even_if_the_program_was_late():
    rig, ticket = holding(auto=False)
    block(rig, 60)
    assert_cause(rig, ticket, OFF)


def test_a_paused_program_is_named():
    rig, ticket = holding()
    block(rig, 10.29)
    assert_cause(rig, ticket, late(8.2))


def test_delays_that_are_too_short_alone_add_up():
    rig, ticket = holding()
    block(rig, 2.6)
    block(rig, 3.9)
    assert_cause(rig, ticket, late(1.1))


def test_a_silent_server_is_not_blamed_on_the_program():
    rig, ticket = holding()
    block(rig, 2.9)
    rig.at(6)
    assert_cause(rig, ticket, UNCONFIRMED)


def test_jitter_is_not_blamed_on_the_program():
    rig, ticket = holding(lease=0.6)
    block(rig, 0.29)
    block(rig, 0.39)
    assert_cause(rig, ticket, UNCONFIRMED)


def test_a_dead_server_is_not_blamed_on_a_program_that_was_late_too():
    rig, ticket = holding()
    rig.lose()
    rig.until_connecting()
    rig.lose("connection refused")
    block(rig, 60)
    assert_cause(rig, ticket, UNCONFIRMED)


def confirm_renewal(rig):
    _, renewal = only(rig.sent())
    rig.reply("extended", request_id=renewal["request_id"], lease_ms=6000)


def test_a_confirmed_renewal_clears_the_program():
    rig, ticket = holding()
    block(rig, 5)
    confirm_renewal(rig)
    rig.at(6)
    assert_cause(rig, ticket, UNCONFIRMED)


def test_a_confirmed_renewal_clears_the_servers():
    rig, ticket = holding()
    rig.lose()
    rig.until_connecting()
    rig.lose("connection refused")
    confirm_renewal(rig.ready(keepalive_s=3600))
    block(rig, 10)
    assert_cause(rig, ticket, late(8.0))


def test_an_unanswered_call_of_extend_is_not_blamed_on_the_option():
    rig, ticket = holding(auto=False)
    rig.extend(ticket)
    rig.at(6)
    assert_cause(rig, ticket, UNCONFIRMED)


@pytest.mark.parametrize(("auto", "cause"), [(True, late(8.0)), (False, OFF)])
def test_the_servers_notice_gets_the_same_cause(auto, cause):
    rig, ticket = holding(auto=auto)
    rig.jump(10)
    rig.reply("dropped", token=7, reason=c.DROP_LEASE_OVER)
    assert_cause(rig, ticket, cause, "lease_over")


def test_another_reason_gets_no_cause():
    rig, _ = holding()
    rig.jump(10)
    rig.reply("dropped", token=7, reason=c.DROP_OPERATOR)
    assert rig.warnings() == ["the ticket for 'k' with token 7 is lost (operator)"]


def test_an_expiry_that_the_core_has_not_noticed_gets_its_cause():
    rig, ticket = holding()
    rig.jump(10)
    assert str(lost_error(ticket, rig.now)).endswith(f"(expired): {late(8.0)}")


def test_a_grant_that_is_read_too_late_says_so():
    rig = Rig().ready()
    call = rig.acquire(lease=1, auto=True)
    rig.output()
    rig.jump(2)
    rig.reply("granted", request_id=call.request.id, token=7, waited_ms=0)
    assert str(call.waiter.error).endswith(": its lease had ended when the client read the grant")
