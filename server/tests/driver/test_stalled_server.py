"""Tests that a timeout counts only the time in which the server ran and read (REQ-SILENCE-CLOSE).

`programs/clients/test_frozen_server.py` stops real processes.
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, cast

import pytest
from ticketing_server.driver.clients import listener
from ticketing_server.driver.clients.timeouts import GAP_S_MAX, Timeout
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.wire import KEEP_ALIVE
from ticketing_server.settings.table import Settings
from ticketing_server.testing import make_certificates

from tests.dispatcher.dispatcher_driver import MS, SECOND, Driver, Peered
from tests.driver.loop_server import LOCAL, Client, Serving, connect

type Run = Callable[[Awaitable[None]], None]
STALL_NS = 100 * SECOND
SILENCE_NS = c.SILENCE_KEEPALIVES * Limits().keepalive_s * SECOND
ALLOWED_NS = {
    "greeted": c.HANDSHAKE_TIMEOUT_MS * MS,
    "open": SILENCE_NS,
    "paused": c.SLOW_READER_TIMEOUT_MS * MS,
}


def connection_in(state: str) -> tuple[Driver, Peered]:
    driver = Driver()
    peered = driver.open() if state == "greeted" else driver.connect()
    if state == "paused":
        driver.turn(SECOND)
        driver.dispatcher.pause(peered.number, driver.now)
    return driver, peered


def expect_closing_after(ns: int, driver: Driver, peered: Peered) -> None:
    driver.turn(ns - 1)
    assert peered.close == "no"
    driver.turn(1)
    assert peered.close != "no"


@pytest.mark.parametrize("state", ALLOWED_NS)
def test_a_stall_extends_a_timeout_by_its_length(state: str) -> None:
    driver, peered = connection_in(state)
    driver.now += SECOND + STALL_NS
    driver.dispatcher.discount_stall(STALL_NS, driver.now)
    expect_closing_after(ALLOWED_NS[state] - SECOND, driver, peered)


def test_a_timeout_that_began_after_a_stall_is_not_extended() -> None:
    driver, peered = connection_in("open")
    driver.now += STALL_NS
    driver.put(peered, KEEP_ALIVE)
    driver.dispatcher.discount_stall(STALL_NS, driver.now)
    expect_closing_after(SILENCE_NS, driver, peered)


@pytest.mark.parametrize("state", ["greeted", "open"])
def test_a_connection_is_read_before_it_times_out(state: str) -> None:
    driver, peered = connection_in(state)
    driver.dispatcher.has_input = {peered.number}.__contains__
    driver.run_until(driver.now + 2 * ALLOWED_NS[state])
    driver.dispatcher.has_input = lambda _: False
    expect_closing_after(SECOND, driver, peered)


def test_unread_input_does_not_excuse_a_slow_reader() -> None:
    driver, peered = connection_in("paused")
    driver.dispatcher.has_input = lambda _: True
    expect_closing_after(ALLOWED_NS["paused"], driver, peered)


class Clock:
    """The listener's clock, which moves only when a test says so."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_ns = 1000 * SECOND
        for module in ("listener", "client_socket"):
            name = f"ticketing_server.driver.clients.{module}.clock_ns"
            monkeypatch.setattr(name, lambda: self.now_ns)

    async def turn(self, serving: Serving, ns: int) -> None:
        """Run a turn that takes `ns`."""
        serving.server.begin_turn()
        self.now_ns += ns
        while serving.server.turn_ns:
            await asyncio.sleep(0)


def timeouts(serving: Serving) -> list[str]:
    return [event.name for event in serving.events if event.name.endswith("_timeout")]


def test_a_ping_that_was_read_in_a_stalled_turn_counts_as_recent(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = Clock(monkeypatch)

    async def body() -> None:
        async with Serving() as serving:
            client = await connect(serving)
            (accepted,) = serving.server.sockets.values()
            accepted.data_received(KEEP_ALIVE)
            await clock.turn(serving, STALL_NS)
            assert (await client.frame())[0] == "ping"
            assert timeouts(serving) == []

    run(body())


@pytest.mark.parametrize("turn_s", [1, 60])
def test_a_server_that_is_always_late_closes_a_silent_client(
    turn_s: int, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = Clock(monkeypatch)

    async def body() -> None:
        async with Serving() as serving:
            client = await connect(serving)
            for _ in range(round(SILENCE_NS / SECOND / min(turn_s, GAP_S_MAX))):
                assert timeouts(serving) == []
                await clock.turn(serving, turn_s * SECOND)
            assert timeouts(serving) == ["idle_timeout"]
            assert (await client.frame())[1]["code"] == c.ERROR_IDLE_TIMEOUT

    run(body())


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_server_that_does_not_read_closes_only_the_silent_clients(
    has_tls: bool, run: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    clock, tls, options = Clock(monkeypatch), None, {}
    if has_tls:
        files, tls = make_certificates(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(files.server_cert, files.server_key)
        options = {"ssl": ssl.create_default_context(cafile=files.ca)}

    async def body() -> None:
        reads, serving = True, Serving()
        serving.server = server = listener.Server(
            Settings(listen=LOCAL),
            after_turn=lambda: reads,
            tls=tls,
            on_event=serving.events.append,
        )
        async with serving:
            pinging, silent = [await connect(serving, client, **options) for client in (1, 2)]
            greeted = Client(*await asyncio.open_connection("127.0.0.1", serving.port, **options))
            await greeted.reader.readexactly(c.GREETING_BYTES)
            reads = False
            await clock.turn(serving, 0)
            pinging.writer.write(KEEP_ALIVE)
            greeted.writer.write(bytes([c.OP_HELLO]))
            for _ in range(SILENCE_NS // SECOND):
                await clock.turn(serving, SECOND)
            assert timeouts(serving) == ["idle_timeout"]
            assert (await silent.frame())[1]["code"] == c.ERROR_IDLE_TIMEOUT
            reads = True
            server.begin_turn()
            assert (await pinging.frame())[0] == "ping"

    run(body())


def test_a_tls_handshake_that_stops_halfway_is_closed(
    run: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(listener, "TIMEOUT_S", 0.01)
    files, tls = make_certificates(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.server_cert, files.server_key)

    async def body() -> None:
        async with Serving(tls=tls) as serving:
            client = Client(*await asyncio.open_connection("127.0.0.1", serving.port))
            client.writer.write(b"\x16")
            assert await client.rest() == b""
            while not serving.events:
                await asyncio.sleep(0)
            assert serving.events[0].fields["text"] == "the handshake took longer than 0.01 s"

    run(body())


@dataclass
class LateLoop:
    """An event loop with one timer, which a test fires as late as it likes."""

    now_s: float = 0.0
    timers: list[tuple[float, Callable[..., object], tuple[Any, ...]]] = field(default_factory=list)

    def time(self) -> float:
        return self.now_s

    def call_later(self, delay_s: float, call: Callable[..., object], *arguments: Any) -> None:
        self.timers.append((delay_s, call, arguments))


@pytest.mark.parametrize(
    ("lateness_s", "expiry_s"),
    [([], 5), ([0.25] * 4, 5), ([100], 104.5), ([0, 0, 100], 104.5), ([100] * 4, 403.5)],
)
def test_a_timeout_counts_all_time_but_stalls(lateness_s: list[float], expiry_s: float) -> None:
    loop, late, expired = LateLoop(), iter(lateness_s), list[float]()
    Timeout(cast(asyncio.AbstractEventLoop, loop), 5, lambda: expired.append(loop.now_s))
    while loop.timers:
        delay_s, call, arguments = loop.timers.pop()
        loop.now_s += delay_s + next(late, 0)
        call(*arguments)
    assert expired == [pytest.approx(expiry_s, abs=0.01)]
