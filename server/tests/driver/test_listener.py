"""Tests the listener on real sockets, with both uvloop and the default asyncio loop."""

import asyncio
import errno
import os
import socket
import ssl
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from ticketing_server.driver.clients.listener import Server
from ticketing_server.driver.clients.sockets import BindError
from ticketing_server.driver.clock import clock_ns
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.secrets import Secret
from ticketing_server.settings.table import Settings
from ticketing_server.testing import make_certificates
from ticketing_spec.codec import encode

from tests.driver.loop_server import LOCAL, SPEC, Client, Serving, connect
from tests.patience import WAIT_S as PATIENCE_S


def test_clients_are_read_only_while_the_dispatcher_takes_more(
    run: Callable[[Awaitable[None]], None],
) -> None:
    async def body() -> None:
        reads = True
        serving = Serving()
        serving.server = Server(Settings(listen=LOCAL), after_turn=lambda: reads)
        async with serving:
            first = await connect(serving, 1)
            second = await connect(serving, 2)
            reads = False
            assert await first.ask("ping", echo=1) == ("ping", {"echo": 1})
            second.writer.write(encode(SPEC, "client", "ping", {"echo": 2}))
            waiting = asyncio.ensure_future(second.frame())
            third = Client(*await asyncio.open_connection("127.0.0.1", serving.port))
            assert len(await asyncio.wait_for(third.reader.readexactly(26), PATIENCE_S)) == 26
            await asyncio.sleep(0.1)
            assert not waiting.done()
            assert serving.server.dispatcher.counters().received_bytes < 300
            reads = True
            serving.server.begin_turn()
            assert await waiting == ("ping", {"echo": 2})
            assert await first.ask("ping", echo=3) == ("ping", {"echo": 3})

    run(body())


def test_a_client_with_deferred_requests_is_not_read_however_little_it_sends(
    run: Callable[[Awaitable[None]], None],
) -> None:
    """The server stops reading from a client that has a backlog of requests.

    Otherwise, a client could fill memory by sending requests faster than they can be processed.
    """

    async def body() -> None:
        async with Serving() as serving:
            client = await connect(serving)
            dispatcher = serving.server.dispatcher
            received = dispatcher.counters().received_bytes
            dispatcher.late.update(serving.server.sockets)
            client.writer.write(encode(SPEC, "client", "ping", {"echo": 1}))
            await asyncio.sleep(0.1)
            assert dispatcher.counters().received_bytes == received
            dispatcher.late.clear()
            serving.server.begin_turn()
            assert await client.frame() == ("ping", {"echo": 1})

    run(body())


def test_a_halted_server_says_nothing_more(run: Callable[[Awaitable[None]], None]) -> None:
    async def body() -> None:
        async with Serving() as serving:
            client = await connect(serving)
            client.writer.write(encode(SPEC, "client", "ping", {"echo": 1}))
            serving.server.halt()
            with suppress(ConnectionResetError):
                assert await client.rest() == b""
            with pytest.raises(OSError, match=r"refused|Connect call failed"):
                await asyncio.open_connection("127.0.0.1", serving.port)

    run(body())


def test_clock_is_monotonic_nanoseconds() -> None:
    before = clock_ns()
    assert clock_ns() >= before
    assert before > 1_000_000


def test_locks_over_tcp_and_unix(run: Callable[[Awaitable[None]], None], tmp_path: Path) -> None:
    async def body() -> None:
        path = str(tmp_path / "socket")
        addresses = (*LOCAL, Address("::1", 0), Address(path=path))
        async with Serving(Settings(listen=addresses)) as serving:
            assert [address.is_unix for address in serving.server.addresses] == [False, False, True]
            tcp = await connect(serving)
            unix = Client(*await asyncio.open_unix_connection(path))
            await unix.hello(2)
            token = await tcp.lock()
            waiting = asyncio.ensure_future(
                unix.ask("acquire", request_id=1, wait_ms=50_000, lease_ms=9, key=b"k")
            )
            await unix.writer.drain()
            assert (await tcp.ask("ping", echo=1))[0] == "ping"
            assert (await tcp.ask("release", request_id=2, token=token, key=b"k"))[0] == "released"
            assert (await waiting)[1]["token"] > token
            transports = serving.server.dispatcher.counters().connections
            assert transports == {(4, "tcp", "python"): 1, (4, "unix", "python"): 1}
        assert not os.path.exists(path)

    run(body())


def test_locks_over_tls(
    run: Callable[[Awaitable[None]], None],
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def body() -> None:
        serve = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        made = make_certificates(tmp_path)
        serve.load_cert_chain(made.server_cert, made.server_key)
        trust = ssl.create_default_context(cafile=made.ca)
        async with Serving(tls=serve) as serving:
            client = await connect(serving, ssl=trust, server_hostname="localhost")
            assert await client.lock()
            plain = Client(*await asyncio.open_connection("127.0.0.1", serving.port))
            plain.writer.write(b"P\0\x08" + bytes(8))
            assert b"TICKET" not in await plain.rest()
            client.writer.write(b"\0\0\0")
            name, fields = await client.frame()
            assert (name, fields["code"]) == ("error", c.ERROR_BAD_FRAME)
            assert await client.rest() == b""
            assert "tls_failed" in [event.name for event in serving.events]
            gone = await connect(serving, ssl=trust, server_hostname="localhost")
            gone.writer.close()
            await gone.writer.wait_closed()
            while serving.server.sockets:
                await asyncio.sleep(0.01)

    run(body())
    assert caplog.text == ""


def test_a_lease_ends_at_its_time(run: Callable[[Awaitable[None]], None]) -> None:
    """REQ-LEASE-OVER: on the real clock, a lease expires, and never early."""

    async def body() -> None:
        async with Serving() as serving:
            client = await connect(serving)
            for lease_ms in (1, 40, 300):
                began = time.monotonic()
                token = await client.lock(lease_ms=lease_ms)
                assert await client.frame() == (
                    "dropped",
                    {"token": token, "reason": c.DROP_LEASE_OVER},
                )
                took = time.monotonic() - began
                assert lease_ms / 1000 <= took < PATIENCE_S

    run(body())


def test_the_last_frame_survives_unread_bytes(run: Callable[[Awaitable[None]], None]) -> None:
    """REQ-CLOSING-REASON: the client receives the final error frame before the disconnect.

    This holds even if the server hasn't read everything that the client sent.
    """

    async def body() -> None:
        async with Serving() as serving:
            for _ in range(5):
                client = await connect(serving)
                client.writer.write(b"Z" + bytes(2_000_000))
                with suppress(ConnectionError):
                    await client.writer.drain()
                await asyncio.sleep(0.05)
                name, fields = await client.frame()
                assert (name, fields["code"]) == ("error", c.ERROR_BAD_FRAME)
                assert await client.rest() == b""
                client.writer.close()

    run(body())


def test_a_closed_connection_is_dropped_though_the_peer_stays(
    run: Callable[[Awaitable[None]], None],
) -> None:
    async def body() -> None:
        async with Serving() as serving:
            client = await connect(serving)
            began = time.monotonic()
            client.writer.write(b"Z\0\0")
            await client.frame()
            while serving.server.sockets:
                await asyncio.sleep(0.02)
                assert time.monotonic() - began < PATIENCE_S
            assert time.monotonic() - began > 0.5

    run(body())


def test_half_closed_clients_are_answered(run: Callable[[Awaitable[None]], None]) -> None:
    async def body() -> None:
        async with Serving() as serving:
            client = await connect(serving)
            fields = {"wait_ms": 0, "lease_ms": 9000}
            for number in range(1, 1001):
                client.writer.write(
                    encode(SPEC, "client", "acquire", {"request_id": number, "key": b"k", **fields})
                )
            client.writer.write_eof()
            data = await client.rest()
            assert len(data) == 23 + 999 * 11
            while serving.server.sockets:
                await asyncio.sleep(0.02)

    run(body())


def test_a_million_requests_never_read_cost_bounded_memory(
    run: Callable[[Awaitable[None]], None],
) -> None:
    """Memory use stays bounded if a client doesn't read its replies.

    REQ-PRESSURE-STOP, REQ-PRESSURE-BOUND, REQ-PRESSURE-OTHERS: the server stops reading from that
    client until it catches up, and keeps serving other clients.
    """

    async def body() -> None:
        limits = Limits(unsent_bytes=1_048_576, keepalive_s=600)
        async with Serving(Settings(listen=LOCAL, limits=limits)) as serving:
            other = await connect(serving, 2)
            greedy = await connect(serving, 1)
            loop = asyncio.get_running_loop()
            sock = greedy.writer.get_extra_info("socket")
            raw = socket.socket(fileno=os.dup(sock.fileno()))
            greedy.writer.transport.pause_reading()  # type: ignore[attr-defined]
            raw.setblocking(False)
            data = encode(SPEC, "client", "ping", {"echo": 5}) * 1_000_000
            sending = asyncio.ensure_future(loop.sock_sendall(raw, data))
            number = serving.server.dispatcher.connection_of((1).to_bytes(8, "big")).number
            transport = serving.server.sockets[number]
            began = time.monotonic()
            while not transport.paused:
                await asyncio.sleep(0.01)
                assert time.monotonic() - began < PATIENCE_S
            unsent = transport.transport.get_write_buffer_size()
            for _ in range(5):
                assert (await other.ask("ping", echo=9)) == ("ping", {"echo": 9})
            assert transport.transport.get_write_buffer_size() <= unsent
            assert 1_048_576 < unsent < 1_800_000
            # The remaining data may fit in the kernel's buffers, so `sending` may already have
            # finished. Check how much the server has read instead.
            assert serving.server.dispatcher.counters().received_bytes < len(data)
            greedy.writer.transport.resume_reading()  # type: ignore[attr-defined]
            left = len(data)
            while left:
                left -= len(await asyncio.wait_for(greedy.reader.read(1 << 20), PATIENCE_S))
            await sending
            assert transport.transport.is_reading()
            raw.close()

    run(body())


def test_drain_and_stop(run: Callable[[Awaitable[None]], None]) -> None:
    """REQ-LEAD-DRAIN: a draining server sends its clients a leader frame.

    It also closes their connections and stops listening.
    """

    async def body() -> None:
        async with Serving() as serving:
            client = await connect(serving)
            port = serving.port
            draining = asyncio.ensure_future(serving.server.drain())
            assert await client.frame() == ("leader", {"leader": b""})
            assert await client.rest() == b""
            client.writer.close()
            await asyncio.wait_for(draining, PATIENCE_S)
            with pytest.raises(OSError, match=r"."):
                await asyncio.open_connection("127.0.0.1", port)

    run(body())


def test_secrets_can_be_changed(run: Callable[[Awaitable[None]], None]) -> None:
    async def body() -> None:
        settings = Settings(listen=LOCAL, secrets=(Secret("old", b"one"),))
        async with Serving(settings) as serving:
            serving.server.configure(settings.limits, (Secret("new", b"two"),))
            client = Client(*await asyncio.open_connection("127.0.0.1", serving.port))
            assert (await client.hello(secret=b"two"))[0] == "welcome"
            client = Client(*await asyncio.open_connection("127.0.0.1", serving.port))
            began = time.monotonic()
            name, fields = await client.hello(secret=b"one")
            assert (name, fields["code"]) == ("error", c.ERROR_AUTH_FAILED)
            assert time.monotonic() - began >= 0.1

    run(body())


def test_accepting_pauses_without_descriptors_and_goes_on(
    run: Callable[[Awaitable[None]], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    class Exhausted:
        """A listening socket whose first few accepts fail for lack of file descriptors."""

        def __init__(self, listening: socket.socket) -> None:
            self.listening = listening
            self.failures = 2

        def accept(self) -> tuple[socket.socket, Any]:
            if self.failures:
                self.failures -= 1
                raise OSError(errno.EMFILE, "Too many open files")
            return self.listening.accept()

        def __getattr__(self, name: str) -> Any:
            return getattr(self.listening, name)

    async def body() -> None:
        monkeypatch.setattr("ticketing_server.driver.clients.listener._ACCEPT_PAUSE_S", 0.05)
        async with Serving() as serving:
            present = await connect(serving)
            (listener,) = serving.server._listeners
            exhausted = Exhausted(listener.socket)
            listener.socket = exhausted  # type: ignore[assignment]
            late = await connect(serving, 2)
            assert exhausted.failures == 0
            assert await late.lock()
            assert await present.ask("ping", echo=1) == ("ping", {"echo": 1})
            told = [event for event in serving.events if event.name == "limit_reached"]
            assert [event.fields["resource"] for event in told] == ["files", "files"]

    run(body())


def test_an_address_that_cannot_be_bound_is_named(
    run: Callable[[Awaitable[None]], None], tmp_path: Path
) -> None:
    async def body() -> None:
        async with Serving() as serving:
            taken = Settings(listen=(*LOCAL, Address("127.0.0.1", serving.port)))
            other = Server(taken)
            with pytest.raises(BindError, match=f"--listen 127.0.0.1:{serving.port}") as caught:
                await other.start()
            assert (caught.value.setting, caught.value.is_taken) == ("listen", True)
            path = tmp_path / "file"
            path.write_text("not a socket")
            with pytest.raises(BindError, match="--listen unix:"):
                await Server(replace(taken, listen=(Address(path=str(path)),))).start()
            assert path.read_text() == "not a socket"

    run(body())


def test_an_abandoned_unix_socket_is_replaced_and_a_live_one_is_not(
    run: Callable[[Awaitable[None]], None], tmp_path: Path
) -> None:
    async def body() -> None:
        path = str(tmp_path / "socket")
        abandoned = socket.socket(socket.AF_UNIX)
        abandoned.bind(path)
        abandoned.close()
        settings = Settings(listen=(Address(path=path),))
        async with Serving(settings):
            with pytest.raises(BindError, match="in use"):
                await Server(settings).start()
            client = Client(*await asyncio.open_unix_connection(path))
            assert (await client.hello())[0] == "welcome"

    run(body())


def test_the_path_of_another_server_stays(
    run: Callable[[Awaitable[None]], None], tmp_path: Path
) -> None:
    """A server that is shutting down doesn't delete another server's Unix socket.

    This holds even if both servers have used the same socket path.
    """

    async def body() -> None:
        path = tmp_path / "socket"
        settings = Settings(listen=(Address(path=str(path)),))
        first, second = Serving(settings), Serving(settings)
        await first.__aenter__()
        path.rename(tmp_path / "moved again")
        await second.__aenter__()
        await first.__aexit__()
        client = Client(*await asyncio.open_unix_connection(str(path)))
        assert (await client.hello())[0] == "welcome"
        await second.__aexit__()
        assert not path.exists()

    run(body())


def test_sockets_have_their_options(run: Callable[[Awaitable[None]], None]) -> None:
    """REQ-SILENCE-USERTIMEOUT: accepted sockets have TCP_NODELAY and TCP_USER_TIMEOUT set."""

    async def body() -> None:
        async with Serving(Settings(listen=LOCAL, limits=Limits(keepalive_s=30))) as serving:
            client = await connect(serving)
            (accepted,) = serving.server.sockets.values()
            sock = accepted.transport.get_extra_info("socket")
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 90_000
            client.writer.close()

    run(body())
