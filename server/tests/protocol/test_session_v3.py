"""Tests version 3 sessions in isolation, with the input split at every offset."""

import hashlib
import hmac
import random
import struct
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.protocol.auth import Secrets
from ticketing_server.protocol.commands import RELEASE_KEYS
from ticketing_server.protocol.session import Authority, Closing
from ticketing_server.protocol.session_v3 import FINGERPRINT_STANDALONE, SessionV3
from ticketing_spec.codec import fingerprint, mac

from tests.dispatcher.dispatcher_driver import SECRET, Named
from tests.protocol.frames_v3 import ENTROPY, SPEC_V3, replies, request


def authority(*secrets: bytes) -> Authority:
    return Authority(Secrets([Named(f"s{n}", value) for n, value in enumerate(secrets)]), 5)


def answer(session: SessionV3, secret: bytes = SECRET) -> bytes:
    return mac(SPEC_V3, secret, session.greeting, {"fingerprint": fingerprint(SPEC_V3, None)})


def accepted(entropy: bytes = ENTROPY) -> SessionV3:
    """Return a session that has completed the handshake and accepted the client."""
    session = SessionV3(entropy)
    welcome = session.handshake(answer(session), authority(SECRET))
    assert welcome is not None
    assert session.render([welcome.frame]) == b"\x01"
    return session


def raw(op: bytes, body: bytes) -> bytes:
    return op + struct.pack(">H", len(body)) + body


# The handshake


def test_greeting() -> None:
    greeting = SessionV3(ENTROPY).greeting
    assert greeting == b"TCKCLI3\0\x00\x03\x00\xff" + ENTROPY[:16]


def test_the_answer_is_what_protocol_md_says() -> None:
    """The client's handshake response matches spec/version-3.md.

    The expected bytes are computed by hand, independently of the spec's codec.
    """
    session = SessionV3(ENTROPY)
    single = hashlib.sha256(b"ticketing/single/v3").digest()
    message = b"TCK/CLIENT/AUTH3" + b"\x00\x03\x00" + single + b"\xff" + ENTROPY[:16]
    expected = hmac.new(SECRET, message, "sha256").digest()
    assert single == FINGERPRINT_STANDALONE
    assert answer(session) == expected
    assert session.handshake(expected, authority(SECRET)) is not None


@pytest.mark.parametrize("split", range(33))
def test_a_right_answer_at_every_split(split: int) -> None:
    session = SessionV3(ENTROPY)
    data = answer(session) + request("acquire", request_id=1, wait_s=0, lease_s=9, key=b"k")
    first = session.handshake(data[:split], authority(SECRET))
    welcome = first or session.handshake(data[split:], authority(SECRET))
    assert welcome is not None
    assert (welcome.number, welcome.label, welcome.frame) == (0, b"version-3-client", b"\x01")
    assert welcome.client_id == ENTROPY[16:24]
    rest = data[split:] if first else b""
    assert len(session.take(rest, []).commands) == 1


def test_a_wrong_answer_is_rejected_later() -> None:
    session = SessionV3(ENTROPY)
    with pytest.raises(Closing) as caught:
        session.handshake(bytes(32), authority(SECRET))
    assert caught.value.code == c.ERROR_AUTH_FAILED
    assert 100 <= caught.value.delay_ms <= 300
    assert session.close_frame(caught.value) == b"\x00"


def test_a_close_sends_no_frame_unless_access_was_denied() -> None:
    session = accepted()
    for code in set(range(1, 13)) - {c.ERROR_AUTH_FAILED, c.ERROR_FORBIDDEN}:
        assert session.close_frame(Closing(code, "text")) == b""
    assert session.refused(wire.error(c.ERROR_BAD_FRAME, "text")) == b""


@pytest.mark.parametrize("secret", [b"new", b"old"])
def test_several_secrets(secret: bytes) -> None:
    session = SessionV3(ENTROPY)
    welcome = session.handshake(answer(session, secret), authority(b"new", b"old"))
    assert welcome is not None
    assert welcome.secret == {b"new": "s0", b"old": "s1"}[secret]


def test_no_secret_is_the_empty_one() -> None:
    session = SessionV3(ENTROPY)
    assert session.handshake(answer(session, b""), authority()) is not None


# Translating requests into commands


def operand(wait_s: int, lease_s: int) -> bytes:
    return struct.pack(">II", wait_s * 1000, lease_s * 1000)


def test_commands() -> None:
    data = (
        request("acquire", request_id=7, wait_s=255, lease_s=250, key=b"k")
        + request("acquire_set", request_id=8, wait_s=0, lease_s=1, keys=[b"a", b"b"])
        + request("release", request_id=9, token=5, key=b"k")
        + request("release_set", request_id=10, token=2**64 - 1, keys=[b"a", b"b"])
    )
    out: list[bytes] = []
    received = accepted().take(data, out)
    ids = [command[1] for command in received.commands]
    assert received.commands == [
        (wire.ACQUIRE, ids[0], operand(255, 250), b"k"),
        (wire.ACQUIRE_SET, ids[1], operand(0, 1), (b"a", b"b")),
        (RELEASE_KEYS, ids[2], (5).to_bytes(8, "big"), (b"k",)),
        (RELEASE_KEYS, ids[3], b"\xff" * 8, (b"a", b"b")),
    ]
    assert len(set(ids)) == 4
    assert received.closing is None
    assert out == []


def test_an_id_that_comes_twice_is_two_owners() -> None:
    session = accepted()
    data = request("acquire", request_id=1, wait_s=9, lease_s=9, key=b"k")
    (first,) = session.take(data, []).commands
    (second,) = session.take(data, []).commands
    assert first[1] != second[1]
    frames = [wire.TIMED_OUT, second[1], wire.GRANTED, first[1], bytes(8), bytes(4)]
    assert [name for name, _ in replies(session.render(frames))] == ["timed_out", "granted"]


@settings(max_examples=60)
@given(st.lists(st.integers(0, 400), max_size=8))
def test_requests_at_every_split(cuts: list[int]) -> None:
    data = b"".join(
        request("acquire", request_id=n, wait_s=n, lease_s=n, key=b"k" * n)
        + request("release_set", request_id=n, token=n, keys=[b"a" * n, b"b"])
        for n in range(1, 6)
    )
    whole = accepted().take(data, []).commands
    session, pieces = accepted(), []
    edges = sorted({0, len(data), *(cut for cut in cuts if cut < len(data))})
    for start, end in pairwise(edges):
        pieces += session.take(data[start:end], []).commands
    assert pieces == list(whole)


BROKEN = {
    "unknown op": b"X\x00\x0b",
    "op of version 4": b"P\x00\x08",
    "no key": b"A\x00\x0a",
    "long key": b"A\x00\x8b",
    "huge": b"A\xff\xff",
    "release of no key": b"R\x00\x10",
    "short set": b"S\x00\x0e",
    "long set": b"G\x08\x22",
    "id 0": raw(b"A", struct.pack(">QBB", 0, 0, 9) + b"k"),
    "id 0 and bad lease": raw(b"A", struct.pack(">QBB", 0, 0, 0) + b"k"),
    "left over": raw(b"S", struct.pack(">QBB", 1, 0, 9) + b"\x02\x01a\x01b!"),
    "past the end": raw(b"S", struct.pack(">QBB", 1, 0, 9) + b"\x02\x01a\x05b"),
    "count past the end": raw(b"S", struct.pack(">QBB", 1, 0, 9) + b"\x09\x01a\x01b"),
    "broken and bad lease": raw(b"S", struct.pack(">QBB", 1, 0, 0) + b"\x02\x01a\x05b"),
}


@pytest.mark.parametrize("data", BROKEN.values(), ids=BROKEN.keys())
def test_broken_frames_close(data: bytes) -> None:
    session = accepted()
    good = request("acquire", request_id=1, wait_s=0, lease_s=9, key=b"k")
    received = session.take(good + data + good, [])
    assert len(received.commands) == 1
    assert received.closing is not None
    assert session.close_frame(received.closing) == b""


def test_random_bytes_never_do_more_than_close() -> None:
    source = random.Random(3)
    for _ in range(2000):
        data = source.choice(b"ASRG").to_bytes() + source.randbytes(source.randint(0, 60))
        accepted().take(data, [])


def test_nothing_is_buffered_past_a_header_that_is_wrong() -> None:
    session = accepted()
    for byte in b"A\xff":
        assert session.take(bytes([byte]), []).closing is None
    assert session.take(b"\xff", []).closing is not None


# Replies


def test_replies_are_translated() -> None:
    session = accepted()
    data = b"".join(
        request("acquire", request_id=n, wait_s=0, lease_s=9, key=b"k") for n in range(1, 5)
    )
    data += request("acquire_set", request_id=5, wait_s=0, lease_s=9, keys=[b"a", b"b"])
    data += request("release", request_id=6, token=1, key=b"k")
    data += request("release_set", request_id=7, token=1, keys=[b"a", b"b"])
    data += request("release", request_id=8, token=1, key=b"k")
    data += request("release", request_id=9, token=1, key=b"k")
    ids = [command[1] for command in session.take(data, []).commands]
    token, waited = (77).to_bytes(8, "big"), bytes(4)
    frames = [
        *(wire.GRANTED, ids[0], token, waited),
        *(wire.TIMED_OUT, ids[1]),
        *(wire.OVERLOADED, ids[2]),
        wire.error(c.ERROR_LEASE_TOO_LONG, "over max_lease", ids[3]),
        *(wire.DROPPED, token, b"\x01"),
        *(wire.GRANTED, ids[4], token, waited),
        *(wire.RELEASED, ids[5]),
        *(wire.RELEASED, ids[6]),
        *(wire.NOT_HELD, ids[7]),
        *(wire.OTHER_KEYS, ids[8]),
    ]
    assert replies(session.render(frames)) == [
        ("granted", {"request_id": 1, "token": 77}),
        ("timed_out", {"request_id": 2}),
        ("overloaded", {"request_id": 3}),
        ("error", {"request_id": 4, "code": 2}),
        ("granted_set", {"request_id": 5, "token": 77}),
        ("released", {"request_id": 6}),
        ("released_set", {"request_id": 7}),
        ("not_held", {"request_id": 8}),
        ("error", {"request_id": 9, "code": 6}),
    ]


def test_a_drain_refuses_what_is_left_unanswered() -> None:
    session = accepted()
    data = request("acquire", request_id=1, wait_s=9, lease_s=9, key=b"k") + request(
        "acquire", request_id=2, wait_s=9, lease_s=9, key=b"k"
    )
    first, _ = session.take(data, []).commands
    assert session.drain_frame() == b""
    assert replies(session.render([wire.TIMED_OUT, first[1]])) == [
        ("timed_out", {"request_id": 1}),
        ("error", {"request_id": 2, "code": 3}),
    ]
    assert session.render([]) == b""
