"""An admin port that gives prepared HTTP responses."""

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin import admin_pb2 as pb

STATE = pb.AppliedState(mode=pb.MODE_MEMORY, role=pb.ROLE_ALONE)


def response(status: int, content_type: str, body: bytes) -> bytes:
    head = f"HTTP/1.1 {status} -\r\nContent-Type: application/{content_type}\r\n"
    return f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body


STATUS = response(200, "proto", pb.StatusResponse(state=STATE).SerializeToString())


@contextmanager
def scripted(*answers: bytes | Callable[[], bytes]) -> Iterator[tuple[str, list[str]]]:
    """Give one answer to each connection. Yield the address, and the names of the calls."""
    called: list[str] = []

    def serve() -> None:
        with suppress(OSError):
            for answer in answers:
                with listener.accept()[0] as connection:
                    called.append(connection.recv(4096).split()[1].decode().rpartition("/")[2])
                    connection.sendall(answer() if callable(answer) else answer)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"127.0.0.1:{listener.getsockname()[1]}", called
        thread.join(WAIT_S)
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
