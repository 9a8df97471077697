"""A peer in slot 1 that a test steers frame by frame, beside a real node of either program."""

import os
import re
import socket
import threading
from collections import deque
from contextlib import ExitStack, closing, suppress
from itertools import count
from pathlib import Path

from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.peers import frames
from ticketing_server.peers.handshake import (
    BULK,
    CONTROL,
    NONCE_BYTES,
    Handshake,
    Hello,
    decode_opening,
)
from ticketing_server.protocol.limits import TABLE_VERSION
from ticketing_server.settings.cluster import CLUSTER_SECRET_ENV
from ticketing_server.testing import free_ports

from tests.programs.servers import CLUSTER_SECRET, Server

CARD = Hello(
    channel=0,
    pair=0,
    nonce=b"",
    node_id=11,
    run=1,
    slot=1,
    slots=3,
    is_empty=True,
    cluster_id=b"",
    client_address=b"127.0.0.1:1",
    table_versions=(1, TABLE_VERSION),
)
_PING_S = 0.1
_ACCEPTS_MAX = 10
_numbers = count(1)


class Connection:
    """One connection to the node. After its handshake, it sends pings until `is_silent` is set."""

    def __init__(self, sock: socket.socket, handshake: Handshake) -> None:
        sock.settimeout(WAIT_S)
        self.socket, self.handshake = sock, handshake
        self.is_silent = threading.Event()
        self._reader = frames.FrameReader(frames.FRAME_BYTES_MAX)
        self._frames: deque[frames.Frame] = deque()
        self._sending = threading.Lock()
        self.send(handshake.begin())

    def shake_hands(self) -> Connection:
        while not self.handshake.is_done:
            self.send(self.handshake.receive(self.read()))
        threading.Thread(target=self._ping, daemon=True).start()
        return self

    def _ping(self) -> None:
        with suppress(OSError):
            while not self.is_silent.wait(_PING_S):
                with self._sending:
                    if not self.is_silent.is_set():
                        self.socket.sendall(frames.frame(frames.PING))

    def send(self, data: bytes) -> None:
        with self._sending:
            self.socket.sendall(data)

    def read(self, kind: int | None = None) -> frames.Frame:
        """Return the next frame, or the next of a kind. Raise ConnectionError at the end."""
        for _ in range(int(10 * WAIT_S)):  # A node sends a few frames per second by itself.
            while not self._frames:
                if not (data := self.socket.recv(1 << 16)):
                    raise ConnectionError("the node has closed the connection")
                self._frames.extend(self._reader.feed(data))
            if kind in (None, (frame := self._frames.popleft()).kind):
                return frame
        raise TimeoutError(f"no frame of kind {kind} has arrived")

    def echo(self) -> None:
        """Check that the node answers."""
        body = next(_numbers).to_bytes(8) + bytes(8)
        self.send(frames.frame(frames.ECHO, body))
        assert self.read(frames.ECHO_REPLY).body == body

    def wait_until_closed(self) -> None:
        with suppress(ConnectionError):
            self.read(kind=-1)

    def close(self) -> None:
        self.is_silent.set()
        self.socket.close()


class NodeWithPeer:
    """A node that isn't started yet. In slot 0 it dials the peer, and in slot 2 it is dialled."""

    def __init__(
        self, program: list[str], stack: ExitStack, folder: Path, slot: int, host: str = "127.0.0.1"
    ) -> None:
        self._stack, self.slot = stack, slot
        ports = free_ports(6)
        self.address, self.client_address = (
            ("127.0.0.1", ports[slot]),
            f"127.0.0.1:{ports[slot + 3]}",
        )
        self.listener = stack.enter_context(socket.socket())
        self.listener.bind(("127.0.0.1", ports[1]))
        self.listener.settimeout(WAIT_S)
        self._accepted: list[socket.socket] = []
        hosts = ("127.0.0.1", host, "127.0.0.1")
        self.members = ",".join(f"{hosts[n]}:{ports[n]}/127.0.0.1:{ports[n + 3]}" for n in range(3))
        self.data = folder / "data"
        self.exit_code = 0
        """What the test expects in the end."""
        self.node = Server(
            program,
            env={CLUSTER_SECRET_ENV: CLUSTER_SECRET},
            cluster=self.members,
            slot=str(slot),
            data_dir=str(self.data),
            allow_plaintext="off" if host == "127.0.0.1" else "on",
        )
        stack.enter_context(closing(self.node))

    def connect(self) -> socket.socket:
        return self._stack.enter_context(socket.create_connection(self.address, WAIT_S))

    def _accept_pair(self) -> list[socket.socket]:
        """Return both connections of one of the node's attempts.

        If listening begins in the middle of an attempt, only one arrives, and the node closes it.
        """
        self.listener.listen()
        halves: dict[int, socket.socket] = {}
        for _ in range(_ACCEPTS_MAX):
            sock = self._stack.enter_context(self.listener.accept()[0])
            sock.settimeout(WAIT_S)
            for hello in frames.FrameReader().feed(sock.recv(1 << 16, socket.MSG_PEEK)):
                pair = decode_opening(hello.body).pair
                if pair in halves:
                    return [halves[pair], sock]
                halves[pair] = sock
        raise ConnectionError("the node hasn't opened both connections of a pair")

    def open(
        self, channel: int, pair: int = 0, secret: str = CLUSTER_SECRET, base: Hello = CARD, **card
    ) -> Connection:
        """Dial the node or let it dial, and begin a handshake. `card` changes the card `base`."""

        def hello(channel: int, pair: int) -> Hello:
            nonce = os.urandom(NONCE_BYTES)
            return base._replace(channel=channel, pair=pair, nonce=nonce, **card)

        if self.slot == 0:
            self._accepted = self._accepted or self._accept_pair()
            sock, dialed = self._accepted.pop(0), None
        else:
            sock, dialed = self.connect(), (channel, pair, self.slot)
        handshake = Handshake(hello, [secret.encode()], dialed=dialed)
        return self._stack.enter_context(closing(Connection(sock, handshake)))

    def pair(self, **card) -> tuple[Connection, Connection]:
        """Return the control and the bulk connection, once the node has admitted them."""
        pair = next(_numbers)
        ends = [self.open(channel, pair, **card).shake_hands() for channel in (CONTROL, BULK)]
        control, bulk = sorted(ends, key=lambda end: end.handshake.peer.channel != CONTROL)
        control.echo()
        return control, bulk

    def lines(self, event: str, text: str = "") -> list[str]:
        return [
            s for s in self.node.log.splitlines() if re.search(f" {event}[ :]", s) and text in s
        ]

    def logs(self, event: str, text: str = "") -> None:
        eventually(lambda: self.lines(event, text), f"the node logs {event}: {text}")
