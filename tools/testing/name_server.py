"""A name server for tests in a network namespace of their own, which can be made to misbehave."""

import socket
import threading
from contextlib import suppress

_NO_SUCH_NAME, _REFUSED = 3, 5
_TYPE_A = b"\0\1"


class NameServer:
    """Answers queries for IPv4 addresses on port 53. A test may change its fields at any time."""

    def __init__(self, address: str, records: dict[str, str]) -> None:
        self.address = address
        self.records = records
        self.state = "up"
        """Or `silent`, `refusing`, or `halved`, like an address with a dead replica behind it."""
        self.delay_s = 0.0
        self.asked: list[str] = []
        """The names whose IPv4 address was asked for."""
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((address, 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def close(self) -> None:
        """Stop answering."""
        with suppress(OSError):  # It wakes the thread, although the socket isn't connected.
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()

    def _serve(self) -> None:
        with suppress(OSError):
            while (received := self._socket.recvfrom(512))[0]:
                query, sender = received
                reply = self._reply_to(query)
                if self.state != "silent" and not (self.state == "halved" and sender[1] % 2):
                    threading.Timer(self.delay_s, self._send, (reply, sender)).start()

    def _send(self, reply: bytes, sender: tuple[str, int]) -> None:
        with suppress(OSError):
            self._socket.sendto(reply, sender)

    def _reply_to(self, query: bytes) -> bytes:
        labels, at = [], 12
        while size := query[at]:
            labels.append(query[at + 1 : at + 1 + size].decode())
            at += 1 + size
        name, wants_ipv4 = ".".join(labels).lower(), query[at + 1 : at + 3] == _TYPE_A
        self.asked += [name] * wants_ipv4
        code, record = 0, b""
        if self.state == "refusing":
            code = _REFUSED
        elif name not in self.records:
            code = _NO_SUCH_NAME
        elif wants_ipv4:  # An A record for the name in the question, with a time to live of 0.
            record = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(self.records[name])
        header = query[:2] + bytes((0x81, 0x80 | code, 0, 1, 0, bool(record), 0, 0, 0, 0))
        return header + query[12 : at + 5] + record
