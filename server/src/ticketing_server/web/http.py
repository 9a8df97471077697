"""The HTTP server for metrics, probes, status and the console.

It shares an event loop with the Ticketing client connections. `Site` builds the responses without
I/O, and `HttpConnection` sends them with h11. The connection count, header size, request duration
and amount of unsent data are all limited, so that browsers and scrapers can't slow down clients.
"""

import asyncio
import ipaddress
import time
from collections.abc import Callable
from typing import cast

import h11

from ticketing_server.driver.clients.timeouts import Timeout
from ticketing_server.driver.descriptors import KEPT_FOR_HTTP, most_connections
from ticketing_server.web.site import Request, Response, Site, refused

CONNECTIONS_MAX = 64
"""The maximum number of HTTP connections.

When the limit is exceeded, the oldest connection is closed, so that idle connections can't block
health probes.
"""
ANSWERS_PER_S = 100.0
ANSWERS_BURST = 20.0
"""Up to `ANSWERS_BURST` responses can be sent in a burst.

Further responses are throttled to `ANSWERS_PER_S`, so that a flood of HTTP requests can't slow down
clients.
"""
PROBES_PER_S = 10.0
"""The per-connection rate limit for health probes.

Probes are exempt from the shared rate limit. Otherwise, heavy traffic on other connections could
make them time out.
"""
HEADER_BYTES_MAX = 16_384
REQUEST_TIMEOUT_S = 10.0
"""The time limit for receiving a request or sending its response.

If the limit is exceeded, the connection is closed.
"""
_UNSENT_BYTES_MAX = 65_536
_PROBES = (b"/healthz", b"/readyz")


class HttpServer:
    """Creates HTTP connections, and enforces the connection and request rate limits."""

    def __init__(self, site: Site, clock_s: Callable[[], float] = time.monotonic) -> None:
        """Initialise the page. `clock_s` returns the monotonic time in seconds."""
        self.site = site
        self._connections: dict[HttpConnection, None] = {}
        self._clock_s = clock_s
        self._answers = ANSWERS_BURST
        self._refilled_s = clock_s()

    def connect(self) -> HttpConnection:
        """Return a new connection. Pass this method to `loop.create_server`."""
        return HttpConnection(self)

    def add(self, connection: HttpConnection, fd: int = 0) -> None:
        """Add a connection, closing the oldest if there are too many or descriptors run out."""
        most = most_connections(fd, CONNECTIONS_MAX, KEPT_FOR_HTTP)
        self._connections[connection] = None
        while len(self._connections) > most:
            oldest = next(iter(self._connections))
            self.remove(oldest)
            oldest.abort()

    def remove(self, connection: HttpConnection) -> None:
        """Remove a connection."""
        self._connections.pop(connection, None)

    def delay_s(self) -> float:
        """Count a response against the rate limit, and return how many seconds to delay it."""
        now_s = self._clock_s()
        gained = (now_s - self._refilled_s) * ANSWERS_PER_S
        # Don't let the rate limiter's balance fall below `-CONNECTIONS_MAX`. Otherwise, abandoned
        # requests could delay new ones for a long time.
        self._answers = max(min(ANSWERS_BURST, self._answers + gained) - 1, -CONNECTIONS_MAX)
        self._refilled_s = now_s
        return max(0.0, -self._answers / ANSWERS_PER_S)

    def close(self) -> None:
        """Close all connections immediately."""
        for connection in list(self._connections):
            connection.abort()


class HttpConnection(asyncio.Protocol):
    """One HTTP connection."""

    def __init__(self, server: HttpServer) -> None:
        """Create a connection. Call `HttpServer.connect` instead of this constructor."""
        self._server = server
        self._h11 = h11.Connection(h11.SERVER, max_incomplete_event_size=HEADER_BYTES_MAX)
        self._transport: asyncio.Transport | None = None
        self._timer: Timeout | None = None
        self._request: h11.Request | None = None
        self._is_local = False
        self._ended = False
        """Whether the peer has finished sending."""
        self._stalled = False
        """Whether the peer is reading its responses too slowly."""
        self._delayed: asyncio.TimerHandle | asyncio.Task[Response] | None = None
        """The timer or task that the pending response is waiting for, or None."""
        self._probed_s = float("-inf")
        """The time scheduled for the response to this connection's latest health probe."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Set up the connection."""
        # uvloop's transports don't inherit from asyncio's.
        self._transport = transport = cast(asyncio.Transport, transport)
        sock = transport.get_extra_info("socket")
        self._server.add(self, 0 if sock is None else sock.fileno())
        transport.set_write_buffer_limits(high=_UNSENT_BYTES_MAX)
        self._is_local = _is_loopback(transport.get_extra_info("sockname"))
        self._restart_timer()

    def connection_lost(self, exc: Exception | None) -> None:
        """Unregister the connection and cancel its timers."""
        self._server.remove(self)
        for timer in (self._timer, self._delayed):
            if timer is not None:
                timer.cancel()

    @property
    def is_answering(self) -> bool:
        """Whether a response is delayed or still being built."""
        return self._delayed is not None

    def pause_writing(self) -> None:
        """Stop answering requests until the peer has read more of the earlier responses."""
        self._stalled = True
        self._read_while_wanted()

    def resume_writing(self) -> None:
        """Answer any requests that arrived while writing was paused."""
        self._stalled = False
        self._read_while_wanted()
        self._advance()

    def data_received(self, data: bytes) -> None:
        """Handle received data."""
        self._h11.receive_data(data)
        self._advance()

    def eof_received(self) -> bool:
        """Close the connection, after sending any delayed response."""
        self._ended = True
        return self._delayed is not None

    def abort(self) -> None:
        """Close the connection immediately."""
        if self._transport is not None:
            self._transport.abort()

    def _read_while_wanted(self) -> None:
        """Pause reading while requests can't be answered, and resume it once they can."""
        assert self._transport is not None
        if self._transport.is_closing():
            return
        if self._stalled or self._delayed is not None:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()

    def _restart_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = Timeout(asyncio.get_running_loop(), REQUEST_TIMEOUT_S, self.abort)

    def _advance(self) -> None:
        """Answer all complete requests, but stop if the peer isn't reading the responses."""
        try:
            while not self._stalled and self._delayed is None:
                event = self._h11.next_event()
                if isinstance(event, h11.Request):
                    self._request = event
                elif isinstance(event, h11.Data):
                    self._send(refused(413, "The request must not have a body."), close=True)
                    return
                elif isinstance(event, h11.EndOfMessage):
                    self._answer_in_turn()
                elif event is h11.PAUSED:
                    if self._h11.our_state is not h11.DONE:
                        self._close()
                        return
                    self._h11.start_next_cycle()
                else:
                    return
        except h11.RemoteProtocolError as error:
            if self._h11.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                text = "This is not a valid HTTP request."
                self._send(refused(error.error_status_hint, text), close=True)
            else:
                self._close()

    def _answer_in_turn(self) -> None:
        assert self._request is not None
        loop = asyncio.get_running_loop()
        if self._request.target.partition(b"?")[0] in _PROBES:
            now_s = loop.time()
            self._probed_s = max(now_s, self._probed_s + 1 / PROBES_PER_S)
            delay_s = self._probed_s - now_s
        else:
            delay_s = self._server.delay_s()
        if not delay_s:
            self._answer()
            return
        self._delayed = loop.call_later(delay_s, self._answer_after_delay)
        self._read_while_wanted()

    def _answer_after_delay(self) -> None:
        self._delayed = None
        self._answer()
        self._resume()

    def _resume(self) -> None:
        """Handle the requests that arrived while a response was delayed."""
        self._read_while_wanted()
        self._advance()
        if self._ended and self._delayed is None:
            self._close()

    def _answer(self) -> None:
        assert self._request is not None
        head = self._request
        request = Request(
            method=head.method.decode("ascii"),
            path=head.target.decode("latin-1"),
            headers={k.decode("ascii"): v.decode("latin-1") for k, v in head.headers},
            is_local=self._is_local,
        )
        self._restart_timer()
        answer = self._server.site.respond(request)
        if isinstance(answer, Response):
            self._finish(answer)
            return
        self._delayed = task = asyncio.get_running_loop().create_task(answer)
        task.add_done_callback(self._on_made)
        self._read_while_wanted()

    def _on_made(self, task: asyncio.Task[Response]) -> None:
        assert self._transport is not None
        if task.cancelled() or self._transport.is_closing():
            return
        self._delayed = None
        if (error := task.exception()) is not None:
            context = {"message": "an HTTP page failed", "exception": error}
            task.get_loop().call_exception_handler(context)
            self.abort()
            return
        self._finish(task.result())
        self._resume()

    def _finish(self, response: Response) -> None:
        self._send(response)
        if self._h11.our_state is h11.MUST_CLOSE:
            self._close()
        elif self._h11.our_state is h11.DONE and self._h11.their_state is h11.DONE:
            self._h11.start_next_cycle()

    def _send(self, response: Response, *, close: bool = False) -> None:
        request, self._request = self._request, None
        headers = [
            ("Content-Type", response.content_type),
            ("Content-Length", str(len(response.body))),
            ("Cache-Control", "no-store"),
            ("X-Content-Type-Options", "nosniff"),
            ("Referrer-Policy", "no-referrer"),
            *response.headers,
        ]
        if close:
            headers.append(("Connection", "close"))
        out = self._h11.send(h11.Response(status_code=response.status, headers=headers)) or b""
        if request is None or request.method != b"HEAD":
            out += self._h11.send(h11.Data(data=response.body)) or b""
        out += self._h11.send(h11.EndOfMessage()) or b""
        assert self._transport is not None
        self._transport.write(out)
        if close:
            self._close()

    def _close(self) -> None:
        assert self._transport is not None
        self._transport.close()


def _is_loopback(sockname: object) -> bool:
    if not isinstance(sockname, tuple):
        return False
    address = ipaddress.ip_address(str(sockname[0]).partition("%")[0])
    mapped = getattr(address, "ipv4_mapped", None)
    return (mapped or address).is_loopback
