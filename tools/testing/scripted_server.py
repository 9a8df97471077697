"""A server that runs a test's function on each connection.

It uses only the standard library, so it shares no code with the programs that it tests.
"""

import socket
import threading
from collections.abc import Callable
from types import TracebackType
from typing import Self


class ScriptedServer:
    """A server on the loopback interface that runs `script` for each connection.

    Each connection is handled on its own thread.
    """

    def __init__(self, script: Callable[[socket.socket], None]) -> None:
        self._script = script
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self.url = f"ticketing://127.0.0.1:{self.port}"
        self._threads = [threading.Thread(target=self._accept, daemon=True)]
        self._connections: list[socket.socket] = []

    def __enter__(self) -> Self:
        self._threads[0].start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._threads[0].join(30)  # No connection may be added during the loops below.
        for connection in self._connections:
            try:
                connection.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass  # It has already ended.
        for thread in self._threads:
            thread.join(30)
            assert not thread.is_alive(), "a script is still running"

    def _accept(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            self._connections.append(connection)
            thread = threading.Thread(target=self._serve, args=(connection,), daemon=True)
            self._threads.append(thread)
            thread.start()

    def _serve(self, connection: socket.socket) -> None:
        with connection:
            try:
                self._script(connection)
            except OSError:
                return


def read_frame(connection: socket.socket) -> bytes:
    """Read one complete frame. Raise OSError at the end of the stream."""
    head = _read_exactly(connection, 3)
    return head + _read_exactly(connection, int.from_bytes(head[1:], "big"))


def _read_exactly(connection: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        more = connection.recv(size - len(data))
        if not more:
            raise OSError("the client has closed")
        data += more
    return data
