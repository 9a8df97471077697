"""Tests how a node measures the round trip to its peers."""

import pytest
from ticketing_server.peers.frames import ECHO, ECHO_REPLY, BadFrame, FrameReader
from ticketing_server.peers.round_trips import SAMPLES, RoundTrip, of_majority, recent_to_majority

MS = 1_000_000


def echo(ours: RoundTrip, theirs: RoundTrip, now_ns: int, took_ns: int) -> None:
    (asked,) = FrameReader().feed(ours.ask(now_ns, 7 * MS))
    (answer,) = FrameReader().feed(theirs.receive(*asked, 123))
    assert ours.receive(*answer, now_ns + took_ns) == b""


def test_one_pause_is_not_taken_for_distance() -> None:
    ours, theirs = RoundTrip(), RoundTrip()
    for took_ms in (900, 3, 4, 900):
        echo(ours, theirs, 10**12, took_ms * MS)
    assert ours.ns is None
    echo(ours, theirs, 10**12, 900 * MS)
    assert (ours.ns, theirs.peer_to_majority_ns) == (3 * MS, 7 * MS)
    for _ in range(SAMPLES):
        echo(ours, theirs, 10**12, 380 * MS)
    assert ours.ns == 380 * MS


def test_the_extra_timeout_follows_the_last_two_echoes() -> None:
    ours, found = RoundTrip(), []
    for took_ns in (900, 3, 390, 380, 4):
        echo(ours, RoundTrip(), 0, took_ns)
        found.append(recent_to_majority([ours, RoundTrip()], slots=3))
    assert found == [0, 3, 3, 380, 4]


@pytest.mark.parametrize("kind", [ECHO, ECHO_REPLY])
def test_a_damaged_echo_is_refused(kind: int) -> None:
    with pytest.raises(BadFrame, match="16 bytes"):
        RoundTrip().receive(kind, b"short", 0)


@pytest.mark.parametrize(
    ("round_trips", "slots", "expected"),
    [
        ([400, 2], 3, 2),
        ([400], 3, 400),
        ([], 3, 0),
        ([9, 400, 1, 5], 5, 5),
        ([1], 5, 0),
        ([], 1, 0),
    ],
)
def test_only_the_nearest_majority_counts(round_trips, slots: int, expected: int) -> None:
    assert of_majority(round_trips, slots) == expected
