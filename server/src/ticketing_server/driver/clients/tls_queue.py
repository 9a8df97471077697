"""Decides when each new TLS connection may begin its handshake.

The first step of a handshake costs a signature, and an event loop takes that step for every
connection that has sent its ClientHello. In a crowd, the clients would give up before the server
came back for the second step, and a leader would miss its heartbeats.
"""

import asyncio
import socket
import ssl
import time
from collections import OrderedDict
from contextlib import suppress
from functools import partial

from ticketing_server.driver.clients.client_socket import TURN_NS
from ticketing_server.driver.clients.sockets import has_hung_up
from ticketing_server.driver.clients.timeouts import Timeout
from ticketing_server.protocol import constants_gen as c

TIMEOUT_S = c.HANDSHAKE_TIMEOUT_MS / 1000
"""How long a connection may take to send its first byte, and then to finish its handshake."""
_BEGUN_PER_TURN_MAX = 64
_HANG_UP_CHECKS_PER_TURN = 256

type Turn = asyncio.Future[None]
"""A connection's turn to begin its handshake."""


def begun_per_turn(tls: ssl.SSLContext) -> int:
    """Return how many handshakes can begin in half of `TURN_NS`, by trying a few in memory."""
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    costs_ns = []
    for _ in range(3):
        hello = ssl.MemoryBIO()
        with suppress(ssl.SSLError):
            client.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
        begun_ns = time.thread_time_ns()
        with suppress(ssl.SSLError):
            tls.wrap_bio(hello, ssl.MemoryBIO(), server_side=True).do_handshake()
        costs_ns.append(time.thread_time_ns() - begun_ns)
    cost_ns = max(min(costs_ns), 1)
    return max(1, min(TURN_NS // 2 // cost_ns, _BEGUN_PER_TURN_MAX))


class TlsQueue:
    """Lets a few connections begin in each event loop iteration, so that begun ones can finish.

    The newest go first, because the oldest are about to give up.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, per_turn: int) -> None:
        self.per_turn = per_turn
        self._loop = loop
        self._waiting: dict[Turn, tuple[socket.socket, Timeout]] = {}
        self._ready: OrderedDict[Turn, None] = OrderedDict()
        """The waiting connections that have sent something, in that order."""
        self._is_due = False

    def add(self, accepted: socket.socket) -> Turn:
        """Return a connection's turn, which fails with OSError if the peer hangs up or times out.

        The caller may cancel the turn, and may use or close the socket in its done callback.
        """
        turn: Turn = self._loop.create_future()
        turn.add_done_callback(self._forget)
        self._wait(turn, accepted)
        self._loop.add_reader(accepted.fileno(), self._on_input, turn)
        return turn

    def _wait(self, turn: Turn, accepted: socket.socket) -> None:
        self._waiting[turn] = accepted, Timeout(self._loop, TIMEOUT_S, partial(self._expire, turn))

    def _forget(self, turn: Turn) -> None:
        accepted, timeout = self._waiting.pop(turn)
        timeout.cancel()
        self._loop.remove_reader(accepted.fileno())
        self._ready.pop(turn, None)

    def _on_input(self, turn: Turn) -> None:
        self._loop.remove_reader(self._waiting[turn][0].fileno())
        self._ready[turn] = None
        if not self._is_due:
            self._is_due = True
            self._loop.call_soon(self._begin_newest)

    def _begin_newest(self) -> None:
        ready = self._ready
        budget = self.per_turn
        # The oldest may never get a turn, and would use up descriptors after they have hung up.
        for _ in range(min(len(ready), _HANG_UP_CHECKS_PER_TURN)):
            if not self._is_gone(next(iter(ready))):
                break
            ready.popitem(last=False)
        for _ in range(min(len(ready), _HANG_UP_CHECKS_PER_TURN)):
            turn, _ = ready.popitem()
            if not self._is_gone(turn):
                turn.set_result(None)
                budget -= 1
                if not budget:
                    break
        self._is_due = bool(ready)
        if ready:
            self._loop.call_soon(self._begin_newest)

    def _is_gone(self, turn: Turn) -> bool:
        if not turn.done() and has_hung_up(self._waiting[turn][0]):
            turn.set_exception(ConnectionResetError())
        return turn.done()

    def _expire(self, turn: Turn) -> None:
        if self._is_gone(turn):
            return
        if turn in self._ready:
            # The peer has done its part, and is waiting for the server.
            self._wait(turn, self._waiting[turn][0])
        else:
            turn.set_exception(TimeoutError(f"no handshake after {TIMEOUT_S:g} s"))
