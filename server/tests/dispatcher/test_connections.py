"""Tests the dispatcher's per-connection state."""

import pytest
from ticketing_server.dispatcher.connections import (
    DENIED,
    ENDING,
    GREETED,
    OPEN,
    PAUSED,
    Connection,
)
from ticketing_server.dispatcher.interface import Peer
from ticketing_server.protocol.session import Session

from tests.dispatcher.dispatcher_driver import SECOND, Driver


@pytest.mark.parametrize(
    ("label", "language"),
    [
        ("host:12;python/0.1.0", "python"),
        ("a;b;go/1", "go"),
        ("rust/1", "rust"),
        ("host;cobol/1", "other"),
        ("", "other"),
    ],
)
def test_language_is_what_the_label_names(label: str, language: str) -> None:
    connection = Connection(1, Peer("unix", "/run/x"), Session(bytes(32)), 0)
    connection.label = label
    assert connection.kind == (4, "unix", language)


def test_a_client_passes_through_the_states() -> None:
    driver = Driver()
    peered = driver.open()
    dispatcher, number = driver.dispatcher, peered.number
    connection = dispatcher.connections[number]
    states = []
    for step in (
        lambda: dispatcher.pause(number, driver.now),
        lambda: driver.feed(peered, driver.hello(peered)),
        lambda: dispatcher.pause(number, driver.now),
        lambda: dispatcher.resume(number, driver.now),
        lambda: dispatcher.pause(number, driver.now),
        lambda: dispatcher.eof(number),
        lambda: dispatcher.resume(number, driver.now),
        lambda: dispatcher.pause(number, driver.now),
    ):
        step()
        states.append(connection.state)
    assert states == [GREETED, OPEN, PAUSED, OPEN, PAUSED, ENDING, ENDING, ENDING]
    assert connection.close_reason == "eof"


def test_a_denied_client_gets_no_second_try() -> None:
    driver = Driver()
    peered = driver.open()
    connection = driver.dispatcher.connections[peered.number]
    driver.feed(peered, driver.hello(peered, secret=b"another secret"))
    driver.feed(peered, driver.hello(peered))
    assert (connection.state, peered.take()) == (DENIED, [])
    driver.turn(SECOND)
    assert (connection.state, connection.close_reason) == (ENDING, "auth_failed")
