"""Tests the contents and cost of the /status overview when the lock table is large."""

import ticketing.sync
from ticketing_server.dispatcher.interface import TicketInfo, WaiterInfo
from ticketing_server.protocol import constants_gen as c
from ticketing_server.serve import Service
from ticketing_server.testing import ServerThread

from tests.plain_client import PlainClient

HELD = 3_000
LIMIT = 5


def overview(service: Service) -> tuple[list[TicketInfo], list[WaiterInfo]]:
    return service.server.dispatcher.overview(LIMIT)


def test_the_overview_lists_waiters_and_the_holders_of_their_keys_first() -> None:
    with (
        ServerThread() as server,
        PlainClient(server.address, client_id=1) as holder,
        PlainClient(server.address, client_id=2) as waiter,
    ):
        keys = [b"key-%d" % number for number in range(HELD)]
        for key in keys:
            holder.acquire(key)
        for _ in keys:
            assert holder.read_frame()[0] == c.REPLY_GRANTED
        for key in reversed(keys):
            waiter.acquire(key, wait_ms=c.WAIT_MS_FOREVER)
        waiter.ping()
        tickets, waiters = server.call(overview)
        expected = [(key,) for key in reversed(keys)][:LIMIT]
        assert [item.keys for item in waiters] == expected
        assert [item.keys for item in tickets] == expected
        assert server.counters().longest_queue == 1


def test_without_waiters_the_overview_lists_any_tickets() -> None:
    with ServerThread() as server, PlainClient(server.address) as holder:
        held = {holder.hold(b"key-%d" % number) for number in range(LIMIT + 2)}
        tickets, waiters = server.call(overview)
        assert waiters == []
        assert len({item.token for item in tickets}) == LIMIT
        assert {item.token for item in tickets} < held


def test_an_empty_table_is_empty() -> None:
    with ServerThread() as server:
        assert server.call(overview) == ([], [])


def test_the_overview_begins_with_every_ticket_that_blocks_a_waiter() -> None:
    with (
        ServerThread() as server,
        ticketing.sync.connect(server.url) as client,
        PlainClient(server.address) as waiter,
    ):
        held = [client.acquire(key, shared=True) for n in range(LIMIT + 2) for key in (f"{n}", "k")]
        waiter.acquire(b"k", wait_ms=c.WAIT_MS_FOREVER)
        waiter.ping()
        assert [it.token for it in server.call(overview)[0]] == [t.token for t in held[1::2]][
            :LIMIT
        ]
        everything, _ = server.call(lambda service: service.server.dispatcher.overview(500))
        assert sorted(it.token for it in everything) == [ticket.token for ticket in held]
