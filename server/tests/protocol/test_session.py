"""Tests a version 4 session's handshake and framing, with input split at every offset."""

from typing import Any

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.auth import Secrets
from ticketing_server.protocol.session import Authority, Closing, Parsed, Session
from ticketing_server.protocol.wire import Command
from ticketing_spec.codec import decode, encode, mac

from tests.dispatcher.dispatcher_driver import SECRET, SPEC, Named

ENTROPY = bytes(range(32))
AUTHORITY = Authority(Secrets([Named("test", SECRET)]), 5)


def hello(session: Session, secret: bytes = SECRET) -> bytes:
    fields: dict[str, Any] = {
        "version": 4,
        "client_id": 7,
        "connection": 3,
        "client_nonce": bytes(16),
        "label": b"label",
    }
    fields["mac"] = mac(SPEC, secret, session.greeting, fields)
    return encode(SPEC, "client", "hello", fields)


def requests() -> bytes:
    fields = {"wait_ms": 1, "lease_ms": 2}
    return b"".join(
        (
            encode(SPEC, "client", "acquire", {"request_id": 1, "key": b"one", **fields}),
            encode(SPEC, "client", "acquire", {"request_id": 2, "key": b"two", **fields}),
            encode(SPEC, "client", "ping", {"echo": 9}),
            encode(
                SPEC, "client", "acquire_set", {**fields, "request_id": 3, "keys": [b"a", b"b"]}
            ),
            encode(SPEC, "client", "release", {"request_id": 4, "token": 5, "key": b"x" * 128}),
        )
    )


def plain(taken: Parsed) -> list[Command]:
    """Return the parsed commands, after checking that the input caused no error."""
    assert taken.closing is None
    return taken.commands


def test_every_split_of_handshake_and_requests_is_the_same() -> None:
    """REQ-FRAME-SPLIT: the input is parsed identically wherever it is split.

    The requests in this test immediately follow the hello.
    """
    whole = Session(ENTROPY)
    data = hello(whole) + requests()
    welcome = whole.handshake(data, AUTHORITY)
    assert welcome is not None
    assert (welcome.client_id, welcome.number, welcome.label) == (b"\0" * 7 + b"\7", 3, b"label")
    assert welcome.secret == "test"
    out: list[bytes] = []
    expected = plain(whole.take(b"", out))
    assert len(expected) == 4
    assert [decode(SPEC, "server", frame) for frame in out] == [("ping", {"echo": 9})]
    for at in range(1, len(data)):
        session = Session(ENTROPY)
        commands: list[Command] = []
        pongs: list[bytes] = []
        welcomed = None
        for part in (data[:at], data[at:]):
            if welcomed is None:
                welcomed = session.handshake(part, AUTHORITY)
                if welcomed is not None:
                    commands += plain(session.take(b"", pongs))
            else:
                commands += plain(session.take(part, pongs))
        assert welcomed == welcome
        assert (commands, pongs) == (expected, out)


def test_wrong_mac_is_a_delayed_closing() -> None:
    session = Session(ENTROPY)
    with pytest.raises(Closing) as caught:
        session.handshake(hello(session, b"wrong"), AUTHORITY)
    assert caught.value.code == c.ERROR_AUTH_FAILED
    assert 100 <= caught.value.delay_ms <= 300
    name, fields = decode(SPEC, "server", session.close_frame(caught.value))
    assert (name, fields["code"], fields["request_id"]) == ("error", c.ERROR_AUTH_FAILED, 0)


def test_a_mac_is_good_for_its_own_greeting_only() -> None:
    """REQ-HELLO-MAC: a recorded hello can't be replayed on another connection."""
    recorded = hello(Session(ENTROPY))
    with pytest.raises(Closing):
        Session(bytes(32)).handshake(recorded, AUTHORITY)


def test_requests_before_a_bad_frame_are_received() -> None:
    session = Session(ENTROPY)
    session.handshake(hello(session), AUTHORITY)
    received = session.take(requests() + b"\0", [])
    assert len(received.commands) == 4
    assert received.closing is not None
    assert received.closing.code == c.ERROR_BAD_FRAME


def test_the_drain_frame_is_a_leader_frame_without_an_address() -> None:
    session = Session(ENTROPY)
    assert decode(SPEC, "server", session.drain_frame()) == ("leader", {"leader": b""})
    assert session.refused(b"frame") == b"frame"
    assert session.render([b"a", b"b"]) == b"ab"
