"""Tests when a turn waits for requests that arrive while it reads."""

import select

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.driver.clients.listener import Server
from ticketing_server.settings.table import Settings
from ticketing_spec.codec import encode

from tests.driver.loop_server import LOCAL, RUNNERS, SPEC, Serving, connect

PING = encode(SPEC, "client", "ping", {"echo": 1})


@pytest.mark.parametrize("loop", sorted(RUNNERS))
@pytest.mark.parametrize(("early", "turns"), [(1, [1, 1]), (20, [21])])
def test_a_node_with_many_clients_takes_a_straggler_into_the_same_turn(loop, early, turns):
    reads, to_send = [0], []

    def after_turn():
        reads.append(0)
        return True

    def send(client):
        """Return once the server's socket has the request."""
        client.writer.write(PING)
        own = client.writer.get_extra_info("sockname")
        transports = [it.transport for it in serving.server.sockets.values()]
        (peer,) = [it for it in transports if it.get_extra_info("peername") == own]
        assert select.select([peer.get_extra_info("socket")], [], [], WAIT_S)[0]

    def feed(*arguments):
        reads[-1] += 1
        dispatcher_feed(*arguments)
        if to_send:
            send(to_send.pop())

    async def body():
        async with serving:
            clients = [await connect(serving, 1 + number) for number in range(early + 1)]
            reads[:] = [0]
            to_send.append(clients[-1])
            for client in clients[:-1]:
                send(client)
            for client in clients:
                assert await client.frame() == ("ping", {"echo": 1})

    serving = Serving()
    serving.server = Server(Settings(listen=LOCAL), after_turn=after_turn)
    dispatcher_feed, serving.server.dispatcher.feed = serving.server.dispatcher.feed, feed
    RUNNERS[loop](body())
    assert [count for count in reads if count] == turns
