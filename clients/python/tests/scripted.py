"""The server's side of the handshake, for the scripts of a `ScriptedServer`."""

from __future__ import annotations

import socket

from codec import encode
from ticketing._wire import constants_gen as c
from ticketing._wire import handshake

from tools.testing.scripted_server import read_frame

GREETING = c.GREETING_MAGIC + bytes([4, 4, 0, 255]) + bytes(16)


def welcome(connection: socket.socket, secret: bytes = b"") -> None:
    """Perform the server's side of the handshake, authenticating with `secret`."""
    connection.sendall(GREETING)
    hello = read_frame(connection)
    assert hello[0] == c.OP_HELLO
    nonce = hello[3 + 13 : 3 + 29]
    proof = handshake.server_proof(secret, GREETING, nonce, 0, 5, bytes(32), b"")
    fields = {"role": 0, "keepalive_s": 5, "fingerprint": bytes(32), "proof": proof}
    connection.sendall(encode("server", "welcome", {**fields, "leader": b""}))
