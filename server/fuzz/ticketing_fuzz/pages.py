"""Fuzz target for the HTTP port.

This port may receive requests from browsers, metrics scrapers and attackers.
"""

import asyncio
from collections.abc import Iterator
from itertools import count
from typing import Any, cast

from ticketing_server.admin.service.actions import Actions
from ticketing_server.admin.service.console import ConsoleActions
from ticketing_server.admin.service.host import Host
from ticketing_server.dispatcher.memory import MemoryDispatcher
from ticketing_server.driver.logger import Logger
from ticketing_server.protocol.limits import Limits
from ticketing_server.settings.secrets import Secret
from ticketing_server.web.history import History
from ticketing_server.web.http import HttpServer
from ticketing_server.web.metrics import MetricsPage, ServerState
from ticketing_server.web.queries import Queries
from ticketing_server.web.site import Site, host_names

from ticketing_fuzz.steps import pack, unpack

TOKEN = "a-token-for-fuzzing"
EOF, PAUSE, RESUME = 1, 2, 3
"""Action codes for the steps of a fuzz input.

If a step has any other code, its data is fed to the connection.
"""
_LOOP = asyncio.new_event_loop()
_DISPATCHER = MemoryDispatcher(1)
_STATE = ServerState("0", "python", Limits())
_HOST = Host(
    dispatcher=_DISPATCHER,
    counters=_DISPATCHER.counters,
    begin_turn=lambda: 1,
    state=_STATE,
    log=Logger(lambda line: None),
    ask_stop=lambda: None,
    is_ready=lambda: True,
    uptime_s=lambda: 1.0,
)
_SITE = Site(
    metrics=MetricsPage(_DISPATCHER.counters, _STATE),
    status=lambda: b"{}",
    state=_STATE,
    token=TOKEN,
    host_names=host_names(()),
    queries=Queries(
        _DISPATCHER,
        _DISPATCHER.counters,
        _STATE,
        History(),
        _HOST.walker,
        _HOST.turn,
        actions_off="",
    ),
    actions=ConsoleActions(Actions(_HOST), (Secret("fuzzing", TOKEN.encode()),)),
)


class _Transport:
    """A stub transport that discards all output.

    `local` is the server address that the peer connected to.
    """

    def __init__(self, local: str) -> None:
        self._local = local
        self.is_closed = False

    def write(self, data: bytes) -> None:
        assert not self.is_closed, "nothing is written behind the end"

    def close(self) -> None:
        self.is_closed = True

    abort = close

    def is_closing(self) -> bool:
        return self.is_closed

    def get_extra_info(self, name: str) -> Any:
        return (self._local, 1) if name == "sockname" else None

    def set_write_buffer_limits(self, **_: int) -> None:
        """Do nothing, because the fuzz input controls back-pressure."""

    def pause_reading(self) -> None:
        """Do nothing, because fuzz input is delivered even while reading is paused."""

    resume_reading = pause_reading


def run(data: bytes) -> None:
    """Feed fuzz data to one connection.

    The first byte determines whether the peer appears to be on the same machine.
    """
    _LOOP.run_until_complete(_run(data[1:], "127.0.0.1" if data[:1] < b"\x80" else "192.0.2.1"))


async def _run(data: bytes, local: str) -> None:
    seconds = count(1)
    # The fake clock advances by an hour each time it is read, so the rate limit never delays a
    # response.
    server = HttpServer(_SITE, clock_s=lambda: 3600.0 * next(seconds))
    connection = server.connect()
    transport = _Transport(local)
    connection.connection_made(cast(asyncio.Transport, transport))
    for what, fed in unpack(data):
        if transport.is_closed:
            break
        if what == EOF:
            connection.eof_received()
            break
        if what == PAUSE:
            connection.pause_writing()
        elif what == RESUME:
            connection.resume_writing()
        elif fed:
            connection.data_received(fed)
    # Some responses take several event loop iterations, so wait for them to finish.
    while connection.is_answering and not transport.is_closed:
        await asyncio.sleep(0)
    connection.connection_lost(None)


def seeds() -> Iterator[bytes]:
    """Yield valid and invalid requests."""
    head = b"Host: localhost\r\n"
    token = b"Authorization: Bearer " + TOKEN.encode() + b"\r\n"
    requests = [
        method + b" " + path + b" HTTP/1.1\r\n" + head + more + b"\r\n"
        for method in (b"GET", b"HEAD", b"POST")
        for path in (b"/", b"/metrics", b"/healthz", b"/readyz", b"/status?x=1", b"/none")
        for more in (b"", token, b"Accept: application/openmetrics-text\r\n")
    ]
    origin = b"Origin: http://localhost\r\n"
    requests += [
        b"GET /console/" + query + b" HTTP/1.1\r\n" + head + token + b"\r\n"
        for query in (b"overview", b"keys?text=%5Cx2f&after=1:6b", b"key?key=orders/42&after=1")
    ]
    requests += [
        b"POST /console/" + action + b" HTTP/1.1\r\n" + head + token + origin + b"\r\n"
        for action in (b"release?key=k&token=1&reason=r", b"transfer?slot=1&reason=r", b"drain")
    ]
    requests += [
        b"GET /healthz HTTP/1.0\r\n\r\n",
        b"OPTIONS /readyz HTTP/1.0\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\nHost: [::1]:80\r\nConnection: close\r\n\r\n",
        b"POST / HTTP/1.1\r\n" + head + b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
        b"GET / HTTP/1.1\r\n" + head + b"Expect: 100-continue\r\nContent-Length: 1\r\n\r\nx",
        b"GET / HTTP/1.1\r\n" + head + b"Upgrade: websocket\r\nConnection: upgrade\r\n\r\n",
        b"CONNECT localhost:1 HTTP/1.1\r\n" + head + b"\r\n",
    ]
    for request in requests:
        yield b"\0" + pack((0, request))
        yield b"\xff" + pack((0, request))
    both = b"".join(requests[:6])
    yield b"\0" + pack((0, both[:30]), (PAUSE, b""), (0, both[30:]), (RESUME, b""), (EOF, b""))
