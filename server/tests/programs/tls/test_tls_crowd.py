"""Tests for whom both servers sign when more TLS clients arrive than they can serve at once.

The server is frozen while the clients act, so it finds all their input at the same moment. Its
first answer to a ClientHello carries the signature.
"""

import os
import select
import signal
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.testing import make_certificates

from tests.programs.servers import PYTHON, Server
from tests.programs.tls.stepwise_client import StepwiseClient, trusting

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="epoll shows the order of answers")

CROWD = 200


class TlsRig:
    """A server with TLS, and its clients."""

    def __init__(self, server: Server, ca: Path, stack: ExitStack) -> None:
        self.server, self._stack = server, stack
        self._trust = trusting(ca)

    def connect(self, count: int) -> list[StepwiseClient]:
        peers = [StepwiseClient(self.server.address, self._trust) for _ in range(count)]
        for peer in peers:
            self._stack.enter_context(peer.socket)
        return peers

    def begin(self) -> StepwiseClient:
        """Return a client that the server has signed for, so it has accepted all earlier ones."""
        (peer,) = self.connect(1)
        peer.send()
        peer.receive()
        return peer

    @contextmanager
    def frozen(self) -> Iterator[None]:
        self.server.send_signal(signal.SIGSTOP)
        os.waitpid(self.server.pid, os.WUNTRACED)
        yield
        self.server.send_signal(signal.SIGCONT)

    def order_of_answers(self, peers: list[StepwiseClient]) -> list[int]:
        """Let `peers` send in order, and return their indices in the order of the answers."""
        indices = {peer.socket.fileno(): index for index, peer in enumerate(peers)}
        answered: list[int] = []
        with select.epoll() as poll:
            with self.frozen():
                for peer in peers:
                    poll.register(peer.socket, select.EPOLLIN | select.EPOLLONESHOT)
                    peer.send()
            while len(answered) < len(peers):
                events = poll.poll(WAIT_S)
                assert events
                answered += [indices[descriptor] for descriptor, _ in events]
        return answered


@pytest.fixture(params=["usual loop", "asyncio"])
def rig(
    request: pytest.FixtureRequest, program: list[str], stack: ExitStack, tmp_path: Path
) -> TlsRig:
    files = make_certificates(tmp_path)
    settings = {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
    if request.param == "asyncio":
        if program != PYTHON:
            pytest.skip("ticketingd has one event loop")
        settings["loop"] = request.param
    return TlsRig(stack.enter_context(Server(program, **settings)), files.ca, stack)


@pytest.mark.parametrize("is_accepted", [True, False], ids=["accepted", "in the backlog"])
def test_nothing_is_signed_for_a_peer_that_has_hung_up(rig: TlsRig, is_accepted: bool) -> None:
    peers = rig.connect(CROWD if is_accepted else 0)
    rig.begin()
    with rig.frozen():
        peers += rig.connect(CROWD - len(peers))
        for peer in peers:
            peer.send()
        gone, waiting = peers[::2], peers[1::2]
        for peer in gone:
            peer.socket.shutdown(socket.SHUT_WR)
    assert sum(peer.is_signed_for() for peer in gone) == 0
    assert all(peer.is_signed_for() for peer in waiting)


def test_a_begun_handshake_is_finished_before_new_ones_are_signed(rig: TlsRig) -> None:
    begun, peers = rig.begin(), rig.connect(CROWD)
    rig.begin()
    peers.insert(CROWD // 2, begun)
    assert rig.order_of_answers(peers).index(CROWD // 2) == 0


def test_the_newest_peer_is_signed_for_first(rig: TlsRig) -> None:
    """The oldest peers are about to give up, and would do so before their handshakes end."""
    peers = rig.connect(CROWD)
    rig.begin()
    order = rig.order_of_answers(peers)
    # Only the first answers count: on a busy machine, the oldest time out before their turn.
    assert median(order[: CROWD // 10]) > CROWD // 2
