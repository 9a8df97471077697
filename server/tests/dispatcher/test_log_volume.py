"""Tests how much a busy key adds to the log, with time passed in."""

from ticketing_server.driver.event_log import log_dispatcher_event
from ticketing_server.driver.logger import Logger
from ticketing_server.driver.repeats import Repeats
from ticketing_server.protocol.limits import Limits

from tests.dispatcher.dispatcher_driver import MS, SECOND, Driver, only

KEY = b"payments/accounts/6f1c2a9e-8f0b-4f6e-9d53-0c1b7a4e2d11"
LABEL = b"payments-7d9f8c6b5-x2k4q:4711;python/1.3.0"
MINUTES_PER_DAY = 24 * 60


def logged(minutes: int, hold_ms: int) -> list[str]:
    """Return the log of a time in which three clients take turns with one key."""
    lines: list[str] = []
    limits = Limits(keepalive_s=3_600)
    driver, log, repeats = Driver(limits), Logger(lines.append), Repeats(limits.slow_hold_ms)
    clients = [driver.connect(2**64 - number, label=LABEL) for number in (1, 2, 3)]
    for client in clients:
        driver.acquire(client, KEY)
    for turn in range(minutes * 60_000 // hold_ms):
        holder = clients[turn % len(clients)]
        _, granted = only(holder)
        driver.request(holder, "release", token=granted["token"], key=KEY)
        driver.turn(hold_ms * MS)
        driver.acquire(holder, KEY)
        holder.take()
        if (turn + 1) * hold_ms % 60_000 == 0:
            driver.dispatcher.end_minute()
        for event in driver.dispatcher.take_events():
            log_dispatcher_event(log, event, driver.now / SECOND, repeats=repeats)
    return lines


def test_a_hot_key_with_short_holds_logs_under_a_megabyte_a_day() -> None:
    minutes = 5
    lines = logged(minutes, hold_ms=500)
    assert [" key_contended " in line for line in lines] == [True] * minutes
    assert sum(map(len, lines)) / minutes * MINUTES_PER_DAY < 1_000_000


def test_a_key_that_is_always_slow_soon_logs_two_lines_a_minute() -> None:
    assert len(logged(10, hold_ms=2_000)) - len(logged(5, hold_ms=2_000)) == 2 * 5
