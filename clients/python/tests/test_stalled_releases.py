"""Tests that a release reports a loss that happened while the client couldn't run.

A release that is written to a dead connection must be resent, and `not_held` then means success.
"""

import asyncio
import select
import threading
import time
from collections.abc import Iterator
from unittest.mock import Mock

import pytest
import ticketing.sync
from ticketing._clock import now_ns
from ticketing_server.testing import Certificates, ServerThread, make_certificates
from waiting import LONG

STALL_S = 0.02
each_backlog = pytest.mark.parametrize("unread", [False, True], ids=["no reply", "unread reply"])


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module", params=["plain", "TLS"])
def server(request: pytest.FixtureRequest, certificates: Certificates) -> Iterator[ServerThread]:
    tls = {"tls_cert": str(certificates.server_cert), "tls_key": str(certificates.server_key)}
    with ServerThread(**(tls if request.param == "TLS" else {})) as running:
        yield running


@pytest.fixture(autouse=True)
def _authority(certificates: Certificates, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TICKETING_CA_FILE", str(certificates.ca))


def take_away(server: ServerThread, ticket) -> None:
    """Block while the server ends its connections, and another client releases the ticket."""
    server.call(lambda service: [one.abort() for one in list(service.server.sockets.values())])
    with ticketing.sync.connect(server.url) as other:
        other.adopt(f"{ticket.token}:{ticket.key}").release()
    time.sleep(STALL_S)


def leave_a_reply_unread(core, connection) -> None:
    """Make the server send bytes, so that a single read doesn't find the end of the stream."""
    core.ping(None, now_ns())
    connection.send(core.take_output(now_ns()))
    assert select.select([connection.fd], [], [], LONG)[0]


@each_backlog
@pytest.mark.parametrize("turns", range(3))
def test_a_block_that_stalled_its_loop_reports_the_loss(server, run, unread, turns):
    """REQ-SCOPE-REPORT: after a turn or two, the loop may have read only a part of the backlog."""

    async def work(client):
        driver = client._driver
        async with client.acquire("k") as ticket:
            if unread:
                leave_a_reply_unread(driver.core, driver._connections[driver.core.serial])
            take_away(server, ticket)
            for _ in range(turns):
                await asyncio.sleep(0)

    async def main():
        async with ticketing.connect(server.url, reply_timeout=LONG) as client:
            with pytest.raises(ticketing.LostError):
                await work(client)

    run(main)


def test_a_release_reports_a_loss_during_another_tasks_stall(server, run):
    """The stall comes between the call and the write."""

    async def main():
        async with ticketing.connect(server.url, reply_timeout=LONG) as client:
            ticket = await client.acquire("k")
            asyncio.get_running_loop().call_soon(take_away, server, ticket)
            with pytest.raises(ticketing.LostError):
                await ticket.release()

    run(main)


@each_backlog
def test_a_blocking_client_that_was_stopped_reports_the_loss(server, unread):
    """REQ-SCOPE-REPORT: the program's thread resumes first, and queues the release."""
    is_taken = threading.Event()

    def stall(driver, ticket):
        if unread:
            leave_a_reply_unread(driver.core, driver.connections[driver.core.serial])
        take_away(server, ticket)
        driver.inbox.clear()
        is_taken.set()
        give_up_s = time.monotonic() + LONG
        while not driver.inbox and time.monotonic() < give_up_s:
            time.sleep(0.001)

    def work(client):
        with client.acquire("k") as ticket:
            ticket._driver.post(Mock(handle=lambda driver: stall(driver, ticket)))
            assert is_taken.wait(LONG)

    with (
        ticketing.sync.connect(server.url, reply_timeout=LONG) as client,
        pytest.raises(ticketing.LostError),
    ):
        work(client)
