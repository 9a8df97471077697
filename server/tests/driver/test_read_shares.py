"""Tests that the listener spreads a flood of requests over many event loop iterations."""

import asyncio
from itertools import pairwise
from struct import pack

from ticketing_conformance.polling import WAIT_S
from ticketing_server.driver.clients.listener import Server
from ticketing_server.protocol import constants_v3_gen as v3
from ticketing_server.protocol.session_v3 import FINGERPRINT_STANDALONE, client_mac
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.table import Settings

LOCAL = (Address("127.0.0.1", 0),)
REQUESTS = 4_000
TRY = pack(">BHQBB", v3.OP_ACQUIRE, 11, 1, 0, 60) + b"k"


def test_only_a_few_version_3_requests_are_translated_per_iteration() -> None:
    received = [0]

    def after_turn() -> bool:
        received.append(server.dispatcher.counters().received_bytes)
        return True

    async def flood() -> None:
        await server.start()
        reader, writer = await asyncio.open_connection("127.0.0.1", server.v3_addresses[0].port)
        greeting = await reader.readexactly(v3.GREETING_BYTES)
        writer.write(client_mac(b"", greeting, FINGERPRINT_STANDALONE) + TRY * REQUESTS)
        writer.write_eof()
        await reader.read()
        writer.close()
        await server.stop()

    server = Server(Settings(listen=LOCAL, listen_v3=LOCAL), after_turn=after_turn)
    asyncio.run(asyncio.wait_for(flood(), WAIT_S))
    assert received[-1] == v3.ANSWER_BYTES + len(TRY) * REQUESTS
    assert max(after - before for before, after in pairwise(received)) // len(TRY) <= 300
