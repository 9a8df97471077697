"""Tests connection bursts so large that the server can't greet every client in time."""

import asyncio
import socket
import struct
from contextlib import ExitStack
from functools import partial

import pytest
import uvloop
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.dispatcher.crowd import Crowd
from ticketing_server.driver.clients.listener import Server
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.table import Settings
from ticketing_server.testing import ServerThread

from tests.plain_client import PlainClient


@pytest.mark.parametrize("runner", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_the_newest_connection_is_greeted_first_and_closed_ones_are_skipped(runner: object) -> None:
    """The newest connections are greeted first, and closed ones are skipped.

    If an overloaded server greeted the oldest first, every client would time out and retry before
    its greeting arrived.
    """

    async def body() -> None:
        server = Server(Settings(listen=(Address("127.0.0.1", 0),)))
        await server.start()
        where = "127.0.0.1", server.addresses[0].port
        # These calls block the event loop, so all the connections queue up.
        clients = [socket.create_connection(where) for _ in range(400)]
        for client in clients[:200]:
            client.close()
        async with asyncio.timeout(WAIT_S):
            while len(server.sockets) < 200:
                await asyncio.sleep(0)
        ports = [int(server.sockets[n].peer.address.rpartition(":")[2]) for n in range(1, 201)]
        last_first = [client.getsockname()[1] for client in clients[:199:-1]]
        assert set(ports[:64]) == set(last_first[:64])
        assert set(ports) == set(last_first)
        await server.stop()
        for client in clients:
            client.close()

    runner(body())  # type: ignore[operator]


@pytest.mark.parametrize("runner", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_connection_may_end_before_its_transport_exists(runner: object) -> None:
    """The server can close a connection before its asyncio transport has been created.

    All clients are greeted at once, and most are rejected for exceeding the connection limit.
    """

    async def body() -> None:
        settings = Settings(listen=(Address("127.0.0.1", 0),), limits=Limits(connections=2))
        server = Server(settings)
        await server.start()
        where = "127.0.0.1", server.addresses[0].port
        clients = [socket.create_connection(where) for _ in range(2)]
        async with asyncio.timeout(WAIT_S):
            while len(server.sockets) < 2:
                await asyncio.sleep(0)
            clients += [socket.create_connection(where) for _ in range(2)]
            while len(server.sockets) < 4:
                await asyncio.sleep(0)
            for client in clients:
                client.shutdown(socket.SHUT_WR)
            while server.sockets:
                await asyncio.sleep(0.01)
        replies = [b"".join(iter(partial(client.recv, 999), b"")) for client in clients]
        assert sorted(b"too many" in reply for reply in replies) == [False, False, True, True]
        await server.stop()
        for client in clients:
            client.close()

    runner(body())  # type: ignore[operator]


@pytest.mark.parametrize("reads_first", [True, False])
@pytest.mark.parametrize("runner", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_reading_may_stop_or_go_on_before_a_transport_exists(
    runner: object, reads_first: bool
) -> None:
    """Reading can be paused or resumed before a connection's transport has been created.

    This can happen if leadership is transferred while many clients are connecting. If either
    operation raised an exception, the server's pending output would be lost.
    """

    async def body() -> None:
        reads = reads_first

        def after_turn() -> bool:
            nonlocal reads
            if any(client.transport is None for client in server.sockets.values()):
                reads = not reads_first
            return reads

        errors: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        server = Server(Settings(listen=(Address("127.0.0.1", 0),)), after_turn=after_turn)
        await server.start()
        await asyncio.sleep(0)
        reader, writer = await asyncio.open_connection("127.0.0.1", server.addresses[0].port)
        assert len(await asyncio.wait_for(reader.readexactly(26), WAIT_S)) == 26
        assert server.reads_clients != reads_first
        reads = True
        server.begin_turn()
        writer.write(b"no hello")
        assert await asyncio.wait_for(reader.read(), WAIT_S)
        writer.close()
        await server.stop()
        assert not errors

    runner(body())  # type: ignore[operator]


@pytest.mark.parametrize("runner", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_stopping_server_closes_connections_that_have_no_transport_yet(runner: object) -> None:
    async def body() -> None:
        server = Server(Settings(listen=(Address("127.0.0.1", 0),)))
        await server.start()
        client = socket.create_connection(("127.0.0.1", server.addresses[0].port))
        async with asyncio.timeout(WAIT_S):
            while not server.sockets:
                await asyncio.sleep(0)
        await server.stop()
        assert not server.sockets
        client.settimeout(WAIT_S)
        while client.recv(999):
            pass
        client.close()

    runner(body())  # type: ignore[operator]


def test_input_beyond_the_budget_of_a_turn_is_handled_in_later_turns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("ticketing_server.driver.clients.listener.TURN_NS", 0)
    with ServerThread() as server, ExitStack() as stack:
        clients = [
            stack.enter_context(PlainClient(server.address, client_id=number))
            for number in range(1, 30)
        ]
        for number, client in enumerate(clients):
            client.hold(b"%d" % number)
        assert server.counters().tickets == len(clients)


def test_eviction_picks_any_connection_but_the_newest() -> None:
    crowd: Crowd[int] = Crowd()
    for member in range(10):
        crowd.add(member)
    for gone in (0, 9, 4):
        crowd.remove(gone)
    crowd.add(10)
    assert sorted(crowd) == [1, 2, 3, 5, 6, 7, 8, 10]
    assert {crowd.draw(number) for number in range(100)} == {1, 2, 3, 5, 6, 7, 8}
    with pytest.raises(KeyError):
        crowd.remove(4)


def test_waiters_for_several_keys_cannot_raise_the_held_keys_forever() -> None:
    flags = {"max_memory": "128MiB", "max_held_keys": "1", "max_waiters": "2"}
    with ServerThread(**flags) as server, PlainClient(server.address) as client:

        def wait_for(key: bytes, name: bytes) -> list[bytes]:
            keys = sorted([key, *(b"%s%02d" % (name, place) for place in range(15))])
            body = bytes([len(keys)]) + b"".join(bytes([len(each)]) + each for each in keys)
            client.send(
                c.OP_ACQUIRE_SET, struct.pack("!QII", name[0], c.WAIT_MS_FOREVER, 600_000) + body
            )
            return keys

        def release(token: bytes, key: bytes, grants: int) -> bytes:
            client.send(c.OP_RELEASE, bytes(8) + token + key)
            return dict(client.read_frame() for _ in range(1 + grants))[c.REPLY_GRANTED][8:16]

        def waiter_limit() -> int:
            client.ping()
            return server.call(lambda service: service.server.dispatcher.table.limits.waiters)

        token = client.hold(b"z").to_bytes(8, "big")
        keys = wait_for(b"z", b"a")
        token = release(token, b"z", 1)
        wait_for(keys[0], b"b")
        wait_for(keys[1], b"c")
        token = release(token, b"z", 2)
        assert server.counters().held_keys == 32
        eventually(lambda: waiter_limit() == 1, "the extra keys take the place of a waiter")
        wait_for(keys[0], b"d")
        wait_for(keys[0], b"e")
        assert client.read_frame() == (c.REPLY_OVERLOADED, struct.pack("!Q", ord("e")))
        client.send(c.OP_RELEASE, bytes(8) + token + keys[1])
        assert client.read_frame()[0] == c.REPLY_RELEASED
        eventually(lambda: waiter_limit() == 2, "the limit is restored")
