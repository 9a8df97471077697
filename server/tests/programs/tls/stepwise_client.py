"""Lets a test stop a TLS handshake between its steps."""

import socket
import ssl
from contextlib import suppress
from pathlib import Path

from ticketing_conformance.polling import WAIT_S


class StepwiseClient:
    """A TLS client that takes each step of its handshake only when told to."""

    def __init__(self, address: tuple[str, int], trust: ssl.SSLContext) -> None:
        self.socket = socket.create_connection(address, WAIT_S)
        self._input, self._output = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = trust.wrap_bio(self._input, self._output, server_hostname="localhost")
        with suppress(ssl.SSLWantReadError):
            self._tls.do_handshake()

    def send(self) -> None:
        """Send the ClientHello, or after `receive`, the rest of the handshake."""
        self.socket.sendall(self._output.read())

    def receive(self) -> None:
        """Read the server's part of the handshake."""
        while not self._output.pending:
            data = self.socket.recv(65_536)
            assert data, "the server closed the connection"
            self._input.write(data)
            with suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()

    def is_signed_for(self) -> bool:
        """Wait for the answer to the ClientHello, and return False if the server just closes."""
        with suppress(ConnectionResetError):
            return bool(self.socket.recv(1))
        return False

    def greeting(self) -> bytes:
        """Finish the handshake, and return what the server says first."""
        while True:
            with suppress(ssl.SSLWantReadError):
                return self._tls.read()
            self.send()
            assert self._input.write(self.socket.recv(65_536)), "the server closed the connection"

    def close(self) -> None:
        self.socket.close()


def trusting(ca: Path) -> ssl.SSLContext:
    trust = ssl.create_default_context(cafile=ca)
    # With the system's groups, the first answer might be a HelloRetryRequest.
    trust.set_ecdh_curve("prime256v1")
    return trust
