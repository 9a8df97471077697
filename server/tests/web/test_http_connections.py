"""Tests that HTTP clients can't exhaust the server's resources or delay health probes."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any

import pytest
from ticketing_server.web import http
from ticketing_server.web.http import HttpServer

from tests.web.http_pages import ManualClock, Pages


@asynccontextmanager
async def serving(pages: Pages) -> AsyncIterator[tuple[HttpServer, int]]:
    server = HttpServer(pages.site)
    listener = await asyncio.get_running_loop().create_server(server.connect, "127.0.0.1", 0)
    try:
        yield server, listener.sockets[0].getsockname()[1]
    finally:
        listener.close()
        server.close()
        await listener.wait_closed()


async def _rest(reader: asyncio.StreamReader) -> bytes:
    """Read the remaining bytes until the connection is closed or reset."""
    try:
        return await reader.read()
    except ConnectionResetError:
        return b""


async def exchange(port: int, data: bytes) -> bytes:
    """Send bytes, and return everything received until the server closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(data)
    try:
        return await asyncio.wait_for(_rest(reader), 30)
    finally:
        writer.close()


GET = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n"
HEAD = GET.replace(b"GET", b"HEAD")
PAGE = GET.replace(b"/healthz", b"/metrics")


type OnLoop = Callable[[Coroutine[Any, Any, Any]], Any]


@pytest.fixture(params=["asyncio", "uvloop"])
def on_loop(request: pytest.FixtureRequest) -> OnLoop:
    """Return a function that runs a coroutine. Each test runs on both asyncio and uvloop."""
    if request.param == "asyncio":
        return asyncio.run
    uvloop = pytest.importorskip("uvloop", reason="uvloop is not installed")
    return lambda coroutine: asyncio.run(coroutine, loop_factory=uvloop.new_event_loop)


class TestConnection:
    def test_one_connection_serves_many_requests(self, on_loop: OnLoop) -> None:
        async def run() -> bytes:
            async with serving(Pages()) as (_, port):
                pipelined = (PAGE + b"\r\n") * 3 + PAGE + b"Connection: close\r\n\r\n"
                return await exchange(port, pipelined)

        assert on_loop(run()).count(b"HTTP/1.1 200") == 4

    def test_one_byte_at_a_time(self, on_loop: OnLoop) -> None:
        async def run() -> bytes:
            async with serving(Pages()) as (_, port):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                for byte in GET + b"Connection: close\r\n\r\n":
                    writer.write(bytes([byte]))
                    await writer.drain()
                    await asyncio.sleep(0)
                return await asyncio.wait_for(reader.read(), 30)

        assert on_loop(run()).startswith(b"HTTP/1.1 200")

    def test_head_has_the_length_and_no_body(self, on_loop: OnLoop) -> None:
        async def run() -> bytes:
            async with serving(Pages()) as (_, port):
                request = GET.replace(b"GET", b"HEAD") + b"Connection: close\r\n\r\n"
                return await exchange(port, request)

        head, _, body = on_loop(run()).partition(b"\r\n\r\n")
        assert b"Content-Length: 3" in head
        assert body == b""

    def test_a_half_closed_client_gets_its_response(self, on_loop: OnLoop) -> None:
        async def run() -> int:
            async with serving(Pages()) as (_, port):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write((PAGE + b"\r\n") * int(http.ANSWERS_BURST + 5))
                writer.write_eof()
                answers = (await asyncio.wait_for(_rest(reader), 30)).count(b"HTTP/1.1 200")
                writer.close()
                return answers

        assert on_loop(run()) == http.ANSWERS_BURST + 5

    def test_http_1_0_without_a_host(self, on_loop: OnLoop) -> None:
        async def run() -> bytes:
            async with serving(Pages()) as (_, port):
                return await exchange(port, b"GET /readyz HTTP/1.0\r\n\r\n")

        assert on_loop(run()).startswith(b"HTTP/1.1 200")

    @pytest.mark.parametrize(
        ("data", "status"),
        [
            (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(64) + b"\r\n\r\n", b"400"),
            (b"GET /healthz HTTP/1.1\r\n\r\n", b"400"),
            (GET + b"Host: evil.example\r\n\r\n", b"400"),
            (GET + b"X: " + b"y" * 20_000, b"431"),
            (GET + b"Content-Length: 5\r\n\r\nhello", b"413"),
            (GET + b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n", b"413"),
            (HEAD + b"Content-Length: 5\r\n\r\nhello", b"413"),
            (HEAD + b"Transfer-Encoding: chunked\r\n\r\nno length\r\n", b"400"),
        ],
        ids=["tls", "no-host", "two-hosts", "long", "body", "chunked", "head-body", "head-chunked"],
    )
    def test_what_is_refused_is_answered_and_closed(
        self, on_loop: OnLoop, data: bytes, status: bytes
    ) -> None:
        async def run() -> bytes:
            async with serving(Pages()) as (_, port):
                return await exchange(port, data)

        assert on_loop(run()).startswith(b"HTTP/1.1 " + status)

    def test_of_too_many_connections_the_oldest_is_closed(self, on_loop: OnLoop) -> None:
        async def run() -> tuple[bytes, bytes]:
            async with serving(Pages()) as (_, port):
                held = [
                    await asyncio.open_connection("127.0.0.1", port)
                    for _ in range(http.CONNECTIONS_MAX)
                ]
                served = await exchange(port, GET + b"Connection: close\r\n\r\n")
                closed = await asyncio.wait_for(_rest(held[0][0]), 30)
                for _, writer in held:
                    writer.close()
                return closed, served

        closed, served = on_loop(run())
        assert closed == b""
        assert served.startswith(b"HTTP/1.1 200")

    def test_a_flood_of_requests_is_answered_at_a_bounded_rate(self, on_loop: OnLoop) -> None:
        async def run() -> tuple[int, float]:
            async with serving(Pages()) as (_, port):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                begun_s = time.monotonic()
                writer.write((PAGE + b"\r\n") * 59 + PAGE + b"Connection: close\r\n\r\n")
                answers = (await asyncio.wait_for(reader.read(), 60)).count(b"HTTP/1.1 200")
                writer.close()
                return answers, time.monotonic() - begun_s

        answers, took_s = on_loop(run())
        assert answers == 60
        assert took_s > (60 - http.ANSWERS_BURST) / http.ANSWERS_PER_S * 0.9

    def test_abandoned_requests_do_not_build_up_a_delay(self) -> None:
        clock = ManualClock()
        server = HttpServer(Pages().site, clock)
        waits_s = [server.delay_s() for _ in range(18_000)]
        assert max(waits_s) <= http.CONNECTIONS_MAX / http.ANSWERS_PER_S
        clock.now_s += 1
        assert server.delay_s() == 0

    def test_a_probe_waits_for_nobody(
        self, on_loop: OnLoop, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(http, "ANSWERS_PER_S", 1e-6)
        monkeypatch.setattr(http, "ANSWERS_BURST", 0)

        async def run() -> tuple[bytes, bool]:
            async with serving(Pages()) as (_, port):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(PAGE + b"\r\n")
                probed = await exchange(port, GET + b"Connection: close\r\n\r\n")
                page = asyncio.ensure_future(reader.read(1))
                await asyncio.sleep(0)
                was_answered = page.done()
                page.cancel()
                writer.close()
                return probed, was_answered

        probed, was_answered = on_loop(run())
        assert probed.startswith(b"HTTP/1.1 200")
        assert not was_answered

    def test_probes_on_one_connection_are_rate_limited(self, on_loop: OnLoop) -> None:
        async def run() -> float:
            async with serving(Pages()) as (_, port):
                begun_s = time.monotonic()
                await exchange(port, (GET + b"\r\n") * 3 + GET + b"Connection: close\r\n\r\n")
                return time.monotonic() - begun_s

        assert on_loop(run()) > 3 / http.PROBES_PER_S * 0.9

    def test_a_silent_connection_is_closed(
        self, on_loop: OnLoop, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(http, "REQUEST_TIMEOUT_S", 0.05)

        async def run() -> bytes:
            async with serving(Pages()) as (_, port):
                return await exchange(port, b"GET /healthz HT")

        assert on_loop(run()) == b""

    def test_a_client_that_never_reads_costs_bounded_memory(
        self, on_loop: OnLoop, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(http, "ANSWERS_PER_S", 1e9)

        async def run() -> int:
            pages = Pages()
            async with serving(pages) as (server, port):
                _, writer = await asyncio.open_connection("127.0.0.1", port, limit=1)
                writer.transport.pause_reading()  # type: ignore[attr-defined]
                ask = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n" * 100
                for _ in range(200):
                    writer.write(ask)
                    await asyncio.sleep(0)
                (connection,) = server._connections
                transport = connection._transport
                assert transport is not None
                assert connection._stalled, "it was to be stopped by the unread answers"
                unsent = transport.get_write_buffer_size()
                writer.transport.abort()
                return unsent

        assert on_loop(run()) < 200_000
