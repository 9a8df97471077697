"""A tiny test lock server that can be scripted to misbehave in a specific way.

Tests use it to verify that the load generator detects each kind of misbehaviour. It is written
solely from spec/PROTOCOL.md and shares no code with the generator or the real server.
"""

import hashlib
import hmac
import socket
import struct
import threading
from collections.abc import Callable, Sequence

from tools.testing.scripted_server import ScriptedServer, read_frame

GREETING = b"TICKET" + bytes([4, 5, 0, 255]) + bytes(range(16))
REQUEST_START = struct.Struct(">BHQ")
GRANTED = struct.Struct(">BHQQI")
RELEASED = struct.Struct(">BHQ")

#: A function that takes an op, a request id and a token, and returns the reply as bytes.
type Answer = Callable[[int, int, int], bytes]

#: The role of the server and the address of the leader, as sent in a welcome.
type Welcome = tuple[int, str]


def honest(op: int, request_id: int, token: int) -> bytes:
    if op == ord("A"):
        return GRANTED.pack(ord("A"), 20, request_id, token, 0)
    if op == ord("R"):
        return RELEASED.pack(ord("R"), 8, request_id)
    return RELEASED.pack(ord("P"), 8, request_id)


class FakeLockServer(ScriptedServer):
    """A server that listens on a free port and calls `answer` to reply to each request.

    It replies to each hello frame with the next item in `welcomes`, repeating the last item once
    the list runs out.
    """

    def __init__(
        self,
        answer: Answer,
        *,
        secret: bytes = b"",
        wrong_proof: bool = False,
        welcomes: Sequence[Welcome] = ((0, ""),),
    ) -> None:
        super().__init__(self._answer_requests)
        self._answer = answer
        self._welcomes = list(welcomes)
        self._secret = secret
        self._wrong_proof = wrong_proof
        self._token = 0
        self._lock = threading.Lock()

    def _answer_requests(self, connection: socket.socket) -> None:
        connection.sendall(GREETING)
        hello = read_frame(connection)
        assert hello[0] == ord("H")
        connection.sendall(self._welcome(hello[3:]))
        while True:
            op, _length, request_id = REQUEST_START.unpack_from(read_frame(connection))
            with self._lock:
                self._token += op == ord("A")
                token = self._token
            connection.sendall(self._answer(op, request_id, token))

    def _welcome(self, hello: bytes) -> bytes:
        fixed, mac, label = hello[:29], hello[29:61], hello[61:]
        expected = self._mac(b"TICKETING/CLIENT", GREETING, fixed, label)
        if not hmac.compare_digest(mac, expected):
            text = b"wrong mac"
            return struct.pack(">BHQB", ord("E"), 9 + len(text), 0, 3) + text
        with self._lock:
            role, leader = self._welcomes.pop(0) if self._welcomes[1:] else self._welcomes[0]
        body, tail = struct.pack(">BH32s", role, 5, bytes(32)), leader.encode()
        proof = self._mac(b"TICKETING/SERVER", GREETING, fixed[13:], body, tail)
        if self._wrong_proof:
            proof = bytes(32)
        return struct.pack(">BH", ord("W"), 67 + len(tail)) + body + proof + tail

    def _mac(self, *parts: bytes) -> bytes:
        return hmac.digest(self._secret, b"".join(parts), hashlib.sha256)
