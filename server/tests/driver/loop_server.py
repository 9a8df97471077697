"""Runs a server and its clients on the test's own event loop."""

import asyncio
import ssl
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any

import uvloop
from ticketing_server.driver.clients.listener import Server
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.table import Settings
from ticketing_server.table.reports import Event
from ticketing_spec import load_spec
from ticketing_spec.codec import client_nonce, decode, encode, mac

from tests.patience import WAIT_S as PATIENCE_S

SPEC = load_spec()
LOCAL = (Address("127.0.0.1", 0),)
RUNNERS: dict[str, Callable[[Coroutine[Any, Any, None]], None]] = {
    "asyncio": asyncio.run,
    "uvloop": uvloop.run,
}


class Serving:
    """Runs a server for the duration of a `with` block and records its events."""

    def __init__(self, settings: Settings | None = None, tls: ssl.SSLContext | None = None) -> None:
        self.events: list[Event] = []
        self.server = Server(
            settings or Settings(listen=LOCAL), tls=tls, on_event=self.events.append
        )

    async def __aenter__(self) -> Serving:
        await self.server.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.server.stop()

    @property
    def port(self) -> int:
        return self.server.addresses[0].port


@dataclass
class Client:
    """A version 4 client. `PlainClient` would block the loop that the server runs on."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    greeting: bytes = b""

    async def frame(self) -> tuple[str, dict[str, Any]]:
        head = await asyncio.wait_for(self.reader.readexactly(3), PATIENCE_S)
        body = await self.reader.readexactly(head[1] << 8 | head[2])
        return decode(SPEC, "server", head + body)

    async def hello(self, client: int = 1, secret: bytes = b"") -> tuple[str, dict[str, Any]]:
        self.greeting = await asyncio.wait_for(self.reader.readexactly(26), PATIENCE_S)
        fields = {
            "version": 4,
            "client_id": client,
            "connection": 1,
            "client_nonce": client_nonce(SPEC, bytes(16), 1),
            "label": b"test;python/1",
        }
        fields["mac"] = mac(SPEC, secret, self.greeting, fields)
        self.writer.write(encode(SPEC, "client", "hello", fields))
        return await self.frame()

    async def ask(self, name: str, **fields: Any) -> tuple[str, dict[str, Any]]:
        self.writer.write(encode(SPEC, "client", name, fields))
        return await self.frame()

    async def lock(self, key: bytes = b"k", lease_ms: int = 30_000) -> int:
        name, fields = await self.ask(
            "acquire", request_id=1, wait_ms=0, lease_ms=lease_ms, key=key
        )
        assert name == "granted"
        return int(fields["token"])

    async def rest(self) -> bytes:
        return await asyncio.wait_for(self.reader.read(), PATIENCE_S)


async def connect(serving: Serving, client: int = 1, **options: Any) -> Client:
    """Connect over TCP and complete the handshake."""
    connected = Client(*await asyncio.open_connection("127.0.0.1", serving.port, **options))
    assert (await connected.hello(client))[0] == "welcome"
    return connected
