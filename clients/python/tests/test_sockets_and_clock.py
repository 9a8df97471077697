"""Tests the client's socket options and clock, which can't be observed on the wire."""

import _socket
import socket
import time

import pytest
import ticketing
from ticketing_server.testing import ServerThread
from waiting import run


def test_sockets_have_tcp_nodelay_and_a_user_timeout(server: ServerThread) -> None:
    """The client sets TCP_NODELAY and, where supported, TCP_USER_TIMEOUT.

    Covers REQ-CONN-NODELAY and REQ-CONN-USERTIMEOUT.
    """

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            driver = client._driver
            assert driver is not None
            (sock,) = driver.sockets
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            if hasattr(socket, "TCP_USER_TIMEOUT"):
                assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)

    run(main)
    with ticketing.sync.connect(server.url) as blocking:
        (connection,) = blocking._runner_here().driver.connections.values()
        assert connection.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


@pytest.mark.parametrize("option", ["TCP_NODELAY", "TCP_USER_TIMEOUT"])
def test_a_refused_socket_option_fails_no_connection(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch, option: str
) -> None:
    monkeypatch.setattr(_socket, option, 9_999, raising=False)  # No kernel knows this option.

    async def main() -> None:
        async with ticketing.connect(server.url) as client:
            await client.ping()

    run(main)
    with ticketing.sync.connect(server.url) as blocking:
        blocking.ping()


@pytest.mark.skipif(
    not hasattr(time, "CLOCK_BOOTTIME"), reason="this platform has no CLOCK_BOOTTIME"
)
def test_the_clock_counts_suspended_time() -> None:
    """REQ-TICKET-CLOCK: the client's clock keeps running while the machine is suspended."""
    before = time.clock_gettime(time.CLOCK_BOOTTIME)
    now = ticketing.monotonic()
    assert before <= now <= time.clock_gettime(time.CLOCK_BOOTTIME)
