"""Accepts connections on the peer port, and limits those that aren't admitted yet."""

import asyncio
import errno
import socket
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial

from ticketing_server.driver.clients.sockets import has_input
from ticketing_server.driver.descriptors import KEPT_FOR_HANDSHAKES, explain, most_connections
from ticketing_server.driver.peers.connection import Channel
from ticketing_server.driver.peers.host import PeerHost
from ticketing_server.driver.peers.tls import wait_for_first_byte
from ticketing_server.settings.addresses import Address

HANDSHAKES_MAX = 64
"""The most connections to the peer port that aren't admitted."""
_PAUSE_S = 1.0


class Acceptor:
    """The listening sockets of the peer port. Call its methods only from its event loop."""

    def __init__(
        self,
        host: PeerHost,
        greet: Callable[[socket.socket, str], Awaitable[None]],
        handshaking: Collection[Channel],
    ) -> None:
        """`greet` gets each connection that has sent a byte, and its address.

        It turns them into channels, which stay in `handshaking` until they are admitted.
        """
        self._host = host
        self._greet = greet
        self._handshaking = handshaking
        self._bound: list[socket.socket] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._silent: dict[socket.socket, asyncio.Task[None]] = {}
        self._greeting: dict[socket.socket, asyncio.Task[None]] = {}

    def start(self, bound: Sequence[socket.socket]) -> None:
        """Accept connections on these sockets."""
        self._bound = list(bound)
        for sock in bound:
            self._resume(sock)

    async def stop(self) -> None:
        """Close the listening sockets, and the connections that aren't channels yet."""
        while self._bound:
            sock = self._bound.pop()
            asyncio.get_running_loop().remove_reader(sock.fileno())
            sock.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _resume(self, sock: socket.socket) -> None:
        if sock.fileno() >= 0:
            asyncio.get_running_loop().add_reader(sock.fileno(), self._accept, sock)

    def _accept(self, sock: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        try:
            accepted, address = sock.accept()
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM):
                loop.remove_reader(sock.fileno())
                loop.call_later(_PAUSE_S, self._resume, sock)
                text = f"no connection from a peer can be accepted: {explain(error)}"
                self._host.peer_event("warning", "limit_reached", {"resource": "files"}, text)
            return
        accepted.setblocking(False)
        self._evict(most_connections(accepted.fileno(), HANDSHAKES_MAX, KEPT_FOR_HANDSHAKES))
        task = loop.create_task(self._serve(accepted, str(Address(*address[:2]))))
        self._silent[accepted] = task
        self._tasks.add(task)
        task.add_done_callback(partial(self._ended, accepted))

    def _evict(self, most: int) -> None:
        """Close connections until fewer than `most` are left.

        A peer sends its first byte at once, so silent ones go first.
        """
        channels = [
            channel for channel in self._handshaking if not channel.is_dialed and not channel.reason
        ]
        while len(self._silent) + len(self._greeting) + len(channels) >= most:
            silent = next((sock for sock in self._silent if not has_input(sock)), None)
            if silent is not None:
                self._silent.pop(silent).cancel()
            elif len(channels) > len(self._greeting):
                channels.pop(0).close("too many open handshakes")
            else:
                tasks = self._greeting or self._silent
                tasks.pop(next(iter(tasks))).cancel()

    async def _serve(self, accepted: socket.socket, where: str) -> None:
        if await wait_for_first_byte(accepted):
            self._greeting[accepted] = self._silent.pop(accepted)
            await self._greet(accepted, where)
        else:
            accepted.close()

    def _ended(self, accepted: socket.socket, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._silent.pop(accepted, None)
        self._greeting.pop(accepted, None)
        if task.cancelled():
            accepted.close()
