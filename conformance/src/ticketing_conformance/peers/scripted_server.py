"""A server controlled by a script.

It automatically accepts connections and records all bytes, but sends data and closes connections
only when the script tells it to.
"""

import itertools
import os
import queue
import socket
import ssl
import struct
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from ticketing_conformance.streams import Connection
from ticketing_conformance.time_scale import TIME_SCALE

ACCEPT_SECONDS = 20.0 * TIME_SCALE
READ_BYTES = 65_536


def close_with_reset(sock: socket.socket) -> None:
    """Close a socket with RST. Unix sockets have no RST, so they are closed normally."""
    try:
        if sock.family != socket.AF_UNIX:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        # A thread that is blocked in recv keeps the socket open, so shut down the reading side to
        # wake the thread. Don't shut down the writing side, which would send a FIN before the RST.
        sock.shutdown(socket.SHUT_RD)
    except OSError:
        pass  # the peer has already closed the connection
    sock.close()


def close_both(sock: socket.socket) -> None:
    """Close a socket with FIN, and wake up any thread that is blocked on it."""
    try:
        sock.shutdown(socket.SHUT_RDWR)
    except OSError:
        pass  # the peer has already closed the connection
    sock.close()


def reserve_port(family: socket.AddressFamily, host: str) -> socket.socket:
    """Reserve a free port by binding a socket to it. This works only on Linux.

    A listener that sets SO_REUSEADDR can still use the port. When a test case closes its listener
    in order to refuse connections, the reservation prevents another case from taking the port.
    """
    sock = socket.socket(family, socket.SOCK_STREAM)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind((host, 0))
    return sock


class ScriptedConnection(Connection):
    """A connection controlled by a script. A separate thread records incoming bytes."""

    def __init__(self, number: int, sock: socket.socket) -> None:
        super().__init__(number)
        self._socket = sock
        self._held: bytearray | None = None
        if sock.family != socket.AF_UNIX:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        while True:
            try:
                data = self._receive()
            except OSError:
                self.up.end("reset")
                return
            if not data:
                self.up.end("eof")
                return
            self.up.append(data)

    def send(self, data: bytes, cuts: Sequence[int] = (), gap_seconds: float = 0.0) -> None:
        """Send data in chunks, splitting it at the offsets in `cuts`.

        `gap_seconds` is the pause between chunks. No error is raised if the peer has already closed
        the connection. Instead, the next step that expects a frame will fail.
        """
        if self._held is not None:
            self._held += data
            return
        edges = [0, *(cut for cut in sorted(set(cuts)) if 0 < cut < len(data)), len(data)]
        for start, end in itertools.pairwise(edges):
            if start and gap_seconds:
                time.sleep(gap_seconds)
            self.down.append(data[start:end])
            try:
                self._send(data[start:end])
            except OSError:
                self.down.end("reset")
                return

    def _receive(self) -> bytes:
        return self._socket.recv(READ_BYTES)

    def _send(self, data: bytes) -> None:
        self._socket.sendall(data)

    def hold(self) -> None:
        """Buffer outgoing data until the next call to `flush`."""
        if self._held is None:
            self._held = bytearray()

    def flush(self, cuts: Sequence[int] = (), gap_seconds: float = 0.0) -> None:
        """Send the buffered data, split at the offsets in `cuts`.

        `gap_seconds` is the pause between chunks.
        """
        data, self._held = bytes(self._held or b""), None
        self.send(data, cuts, gap_seconds)

    def eof(self) -> None:
        """Half-close the connection: send a FIN, but keep reading."""
        self.down.end("eof")
        try:
            self._socket.shutdown(socket.SHUT_WR)
        except OSError:
            pass  # the peer has already closed the connection

    def reset(self) -> None:
        """Close the connection with RST."""
        self.down.end("reset")
        close_with_reset(self._socket)
        self._reader.join(ACCEPT_SECONDS)

    def close(self) -> None:
        """Close the connection with FIN."""
        self.down.end("eof")
        close_both(self._socket)
        self._reader.join(ACCEPT_SECONDS)


class TlsConnection(ScriptedConnection):
    """A scripted connection inside TLS. Its streams record the plain bytes."""

    def __init__(self, number: int, sock: socket.socket, context: ssl.SSLContext) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._lock = threading.Lock()
        self._handshake_ended = threading.Event()
        super().__init__(number, sock)

    def _read(self) -> None:
        super()._read()
        self._handshake_ended.set()

    def _receive(self) -> bytes:
        while True:
            with self._lock:
                try:
                    self._tls.do_handshake()
                    self._handshake_ended.set()
                    return self._tls.read(READ_BYTES)
                except ssl.SSLZeroReturnError:
                    return b""
                except ssl.SSLWantReadError:
                    self._send_records()
            if not (data := super()._receive()):
                return b""
            with self._lock:
                self._incoming.write(data)

    def _send(self, data: bytes) -> None:
        self._handshake_ended.wait(ACCEPT_SECONDS)
        with self._lock:
            self._tls.write(data)
            self._send_records()

    def _send_records(self) -> None:
        if self._outgoing.pending:
            self._socket.sendall(self._outgoing.read())

    def close_notify(self) -> None:
        """Send any buffered data and TLS's `close_notify` in one write, and leave TCP open."""
        data, self._held = bytes(self._held or b""), None
        self.down.append(data)
        self.down.end("eof")
        with self._lock, suppress(OSError):  # the peer may have closed the connection
            if data:
                self._tls.write(data)
            with suppress(ssl.SSLWantReadError):  # the peer's own close_notify hasn't arrived
                self._tls.unwrap()
            self._send_records()


class ScriptedServer:
    """A script-controlled server that listens on a loopback address or a Unix socket."""

    def __init__(
        self,
        host: str = "127.0.0.1",
        unix_path: Path | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._tls = tls
        self._family = (
            socket.AF_UNIX if unix_path else socket.AF_INET6 if ":" in host else socket.AF_INET
        )
        self._address: tuple[str, int] | str = str(unix_path) if unix_path else (host, 0)
        self.connections: list[ScriptedConnection] = []
        self._accepted: queue.SimpleQueue[ScriptedConnection] = queue.SimpleQueue()
        self._listener: socket.socket | None = None
        self._thread: threading.Thread | None = None
        self._reserved: socket.socket | None = None
        if sys.platform == "linux" and not unix_path:
            self._reserved = reserve_port(self._family, host)
            self._address = self._reserved.getsockname()
        self.listen()

    def listen(self) -> None:
        """Start accepting connections. Later calls reuse the same address."""
        if self._listener is not None:
            return
        listener = socket.socket(self._family, socket.SOCK_STREAM)
        if self._family == socket.AF_UNIX:
            assert isinstance(self._address, str)
            if os.path.exists(self._address):
                os.unlink(self._address)
        else:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(self._address)
        listener.listen(128)
        self._address = self._address if self._family == socket.AF_UNIX else listener.getsockname()
        self._listener = listener
        self._thread = threading.Thread(target=self._accept, args=(listener,), daemon=True)
        self._thread.start()

    @property
    def address(self) -> str:
        """The address that clients connect to: host:port, or a Unix socket path."""
        if isinstance(self._address, str):
            return self._address
        host, port = self._address[0], self._address[1]
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    def _accept(self, listener: socket.socket) -> None:
        while True:
            try:
                sock, _ = listener.accept()
            except OSError:
                return
            number, tls = len(self.connections) + 1, self._tls
            connection = (
                TlsConnection(number, sock, tls) if tls else ScriptedConnection(number, sock)
            )
            self.connections.append(connection)
            self._accepted.put(connection)

    def accept(self, seconds: float = ACCEPT_SECONDS) -> ScriptedConnection:
        """Return the next incoming connection, or raise TimeoutError after `seconds`."""
        try:
            return self._accepted.get(timeout=seconds)
        except queue.Empty:
            raise TimeoutError(f"no client connected within {seconds:g} s") from None

    def refuse(self) -> None:
        """Reject new connections. Existing connections remain open."""
        if self._listener is None:
            return
        listener, self._listener = self._listener, None
        # On Linux, closing a socket doesn't wake up a thread that is blocked in accept. Shutting
        # down the socket does.
        close_both(listener)
        if self._thread is not None:
            self._thread.join(ACCEPT_SECONDS)

    def stop(self) -> None:
        """Stop listening and close all connections."""
        self.refuse()
        if self._reserved is not None:
            self._reserved.close()
        for connection in self.connections:
            connection.close()
        if isinstance(self._address, str) and os.path.exists(self._address):
            os.unlink(self._address)
