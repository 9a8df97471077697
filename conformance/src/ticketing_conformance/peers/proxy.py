"""A TCP proxy that can record, pause and delay traffic, and drop connections.

If `framed` is true, the proxy forwards complete frames, so that a rule can take effect exactly
between two frames. Otherwise it forwards bytes as they arrive, which is necessary for TLS. The
proxy records everything that it reads, including bytes that it doesn't forward.
"""

import socket
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from ticketing_conformance.peers.scripted_server import (
    READ_BYTES,
    close_both,
    close_with_reset,
    reserve_port,
)
from ticketing_conformance.streams import Connection, cut, the_spec
from ticketing_conformance.time_scale import TIME_SCALE

ACTIONS = ("hold", "cut", "cut_after", "eof")
CONNECT_SECONDS = 5.0 * TIME_SCALE
JOIN_SECONDS = 10.0 * TIME_SCALE
# Without a pause, the receiver would get several writes in one read.
SPLIT_GAP_SECONDS = 0.002
DIRECTIONS = {"up": "client", "down": "server"}


@dataclass
class Rule:
    """A one-off action that the proxy takes at a given frame or byte offset in a stream.

    `frame` is a frame name, and `nth` says which occurrence of that frame triggers the action,
    counting from when the rule is added. The actions are:

    hold: hold back the frame and everything after it in this direction
    cut: drop the frame and reset both sides
    cut_after: forward the frame, then reset both sides
    eof: drop the frame and close both sides with FIN
    """

    direction: str
    action: str
    frame: str = ""
    nth: int = 1
    at_byte: int | None = None
    done: bool = False


class ProxiedConnection(Connection):
    """A proxied connection, with one socket to the client and one to the server."""

    def __init__(self, number: int, client: socket.socket, server: socket.socket) -> None:
        super().__init__(number)
        self.client = client
        self.server = server
        self.closed = False
        self.sent = {"up": 0, "down": 0}


class Proxy:
    """Listens on a free port and forwards everything to `target`.

    `target` is a host and a port, or the path of a Unix socket.
    """

    def __init__(self, target: tuple[str, int] | Path, framed: bool = True) -> None:
        self.target = target
        self.framed = framed
        self.connections: list[ProxiedConnection] = []
        self.condition = threading.Condition()
        self._held = {"up": False, "down": False}
        self._delay = {"up": 0.0, "down": 0.0}
        self._write_bytes: dict[str, int] = {}
        self._rules: list[Rule] = []
        self._threads: list[threading.Thread] = []
        self._listener: socket.socket | None = None
        self._address = ("127.0.0.1", 0)
        self._stopped = False
        self._reserved: socket.socket | None = None
        if sys.platform == "linux":
            self._reserved = reserve_port(socket.AF_INET, self._address[0])
            self._address = self._reserved.getsockname()
        self.listen()

    @property
    def address(self) -> str:
        """The address that clients connect to, as host:port."""
        return f"{self._address[0]}:{self._address[1]}"

    def listen(self) -> None:
        """Start accepting connections. Later calls reuse the same port."""
        if self._listener is not None:
            return
        listener = socket.create_server(self._address, backlog=1024)
        self._address = listener.getsockname()[:2]
        self._listener = listener
        self._start(self._accept, listener)

    def refuse(self) -> None:
        """Reject new connections. Existing connections remain open."""
        listener, self._listener = self._listener, None
        if listener is not None:
            close_both(listener)

    def _start(self, target: object, *arguments: object) -> None:
        assert callable(target)
        thread = threading.Thread(target=target, args=arguments, daemon=True)
        self._threads.append(thread)
        thread.start()

    def _accept(self, listener: socket.socket) -> None:
        while True:
            try:
                client, _ = listener.accept()
            except OSError:
                return
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                server = self._connect()
            except OSError:
                close_with_reset(client)
                continue
            with self.condition:
                connection = ProxiedConnection(len(self.connections) + 1, client, server)
                self.connections.append(connection)
                self.condition.notify_all()
            self._start(self._pump, connection, "up")
            self._start(self._pump, connection, "down")

    def _connect(self) -> socket.socket:
        if isinstance(self.target, Path):
            server = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
            server.connect(str(self.target))
            return server
        server = socket.create_connection(self.target, CONNECT_SECONDS)
        server.settimeout(None)
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return server

    def _pump(self, connection: ProxiedConnection, way: str) -> None:
        stream = connection.stream(way)
        source, sink = connection.client, connection.server
        if way == "down":
            source, sink = sink, source
        rest, greeting = b"", way == "down"
        while True:
            try:
                data = source.recv(READ_BYTES)
            except OSError:
                stream.end("reset")
                self.cut(connection)
                return
            stream.append(data)
            with self.condition:
                self.condition.notify_all()
            if self._delay[way]:
                time.sleep(self._delay[way])
            pieces, rest = [rest + data], b""
            if self.framed and data:
                pieces, rest = cut("server" if greeting else "client", pieces[0])
                greeting = greeting and not pieces
            for piece in filter(None, pieces):
                if not self._forward(connection, way, sink, piece):
                    return
            if not data:
                stream.end("eof")
                self._pass_eof(connection, way, sink)
                return

    def _forward(
        self, connection: ProxiedConnection, way: str, sink: socket.socket, piece: bytes
    ) -> bool:
        for rule in self._due(connection, way, piece):
            if rule.action == "hold":
                self.hold(way)
            elif rule.at_byte is not None:
                self._send(connection, way, sink, piece[: rule.at_byte - connection.sent[way]])
                self.cut(connection, how="eof" if rule.action == "eof" else "reset")
                return False
            elif rule.action == "cut_after":
                self._send(connection, way, sink, piece)
                self.cut(connection)
                return False
            else:
                self.cut(connection, how="eof" if rule.action == "eof" else "reset")
                return False
        with self.condition:
            while self._held[way] and not connection.closed and not self._stopped:
                self.condition.wait()
        return not connection.closed and self._send(connection, way, sink, piece)

    def _due(self, connection: ProxiedConnection, way: str, piece: bytes) -> Iterator[Rule]:
        name = frame_name(DIRECTIONS[way], piece, first=connection.sent[way] == 0)
        for rule in self._rules:
            if rule.done or rule.direction != way:
                continue
            if rule.at_byte is not None:
                if connection.sent[way] + len(piece) < rule.at_byte:
                    continue
            elif rule.frame == name:
                rule.nth -= 1
                if rule.nth:
                    continue
            else:
                continue
            rule.done = True
            yield rule

    def _send(
        self, connection: ProxiedConnection, way: str, sink: socket.socket, data: bytes
    ) -> bool:
        try:
            if size := self._write_bytes.get(way):
                for start in range(0, len(data), size):
                    sink.sendall(data[start : start + size])
                    time.sleep(SPLIT_GAP_SECONDS)
            else:
                sink.sendall(data)
        except OSError:
            self.cut(connection)
            return False
        connection.sent[way] += len(data)
        return True

    def _pass_eof(self, connection: ProxiedConnection, way: str, sink: socket.socket) -> None:
        with self.condition:
            while self._held[way] and not connection.closed and not self._stopped:
                self.condition.wait()
        try:
            sink.shutdown(socket.SHUT_WR)
        except OSError:
            pass  # the other side has already closed the connection
        if connection.up.ended and connection.down.ended:
            self.cut(connection, how="eof")

    # Methods called by test scripts

    def rule(self, rule: Rule) -> None:
        """Add a rule that applies only once."""
        with self.condition:
            self._rules.append(rule)

    def hold(self, way: str = "both") -> None:
        """Pause forwarding in one or both directions.

        `way` is `up` (to the server), `down` (to the client) or `both`.
        """
        self._set_held(way, True)

    def let_go(self, way: str = "both") -> None:
        """Resume forwarding, starting with any bytes that arrived during the pause."""
        self._set_held(way, False)

    def _set_held(self, way: str, value: bool) -> None:
        with self.condition:
            for name in DIRECTIONS if way == "both" else (way,):
                self._held[name] = value
            self.condition.notify_all()

    def delay(self, way: str, seconds: float) -> None:
        """Delay traffic by `seconds` in one or both directions.

        `way` is `up` (to the server), `down` (to the client) or `both`.
        """
        for name in DIRECTIONS if way == "both" else (way,):
            self._delay[name] = seconds

    def split(self, way: str, size: int) -> None:
        """Forward at most `size` bytes per write in one or both directions; 0 means no limit."""
        for name in DIRECTIONS if way == "both" else (way,):
            self._write_bytes[name] = size

    def cut(self, connection: ProxiedConnection | None = None, how: str = "reset") -> None:
        """Close both sides of a connection, or of all connections if `connection` is None.

        `how` is `reset` or `eof`.
        """
        with self.condition:
            ending = [connection] if connection else list(self.connections)
            ending = [one for one in ending if not one.closed]
            for one in ending:
                one.closed = True
            self.condition.notify_all()
        for one in ending:
            for sock in (one.client, one.server):
                if how == "reset":
                    close_with_reset(sock)
                else:
                    close_both(sock)
            one.up.end(how)
            one.down.end(how)

    def wait_connections(self, count: int, seconds: float) -> ProxiedConnection:
        """Wait until `count` connections have been made, and return the last of them.

        Raises TimeoutError if this takes longer than `seconds`.
        """
        deadline = time.monotonic() + seconds
        with self.condition:
            while len(self.connections) < count:
                left = deadline - time.monotonic()
                if left <= 0:
                    raise TimeoutError(
                        f"{len(self.connections)} of {count} connections within {seconds:g} s"
                    )
                self.condition.wait(left)
            return self.connections[count - 1]

    def stop(self) -> None:
        """Close everything and stop all threads."""
        self._stopped = True
        self.refuse()
        if self._reserved is not None:
            self._reserved.close()
        self.cut(how="eof")
        for thread in self._threads:
            thread.join(JOIN_SECONDS)


def frame_name(direction: str, piece: bytes, first: bool) -> str:
    """Return the name of the frame encoded in `piece`, or "" if its opcode is unknown.

    `first` is true for the first message in a stream. A server's first message is always the
    greeting.
    """
    if direction == "server" and first:
        return "greeting"
    for frame in the_spec().frames_of(direction):
        if piece and frame.op == piece[0]:
            return frame.name
    return ""
