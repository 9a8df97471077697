"""The options of TLS connections between nodes, and the explanations of their failures."""

import asyncio
import socket
import ssl
from contextlib import suppress
from typing import Any

from ticketing_server.driver.clients.sockets import has_input
from ticketing_server.driver.descriptors import explain
from ticketing_server.driver.peers.connection import HANDSHAKE_S

HANG_UPS = (ssl.SSLError, ConnectionResetError, BrokenPipeError)


def tls_options(tls: ssl.SSLContext | None) -> dict[str, Any]:
    """Return the arguments with which the event loop opens a connection."""
    return {} if tls is None else {"ssl": tls, "ssl_handshake_timeout": HANDSHAKE_S}


async def wait_for_first_byte(accepted: socket.socket) -> bool:
    """Wait for a connection's first byte. Return False if none arrives, as from a health probe."""
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    loop.add_reader(accepted.fileno(), is_readable.set)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(HANDSHAKE_S):
                await is_readable.wait()
    finally:
        loop.remove_reader(accepted.fileno())
    return has_input(accepted)


def tls_reason(error: Exception) -> str:
    """Return the most likely reason why a TLS handshake with a peer failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the certificate was rejected: {error.verify_message}"
    if isinstance(error, ssl.SSLError) and error.reason:
        return f"the TLS handshake failed: {error.reason.lower().replace('_', ' ')}"
    # This is how the event loop reports `ssl_handshake_timeout`.
    if isinstance(error, ConnectionAbortedError) and error.errno is None:
        return "the TLS handshake timed out; check the network, and the load on both nodes"
    if isinstance(error, OSError) and not isinstance(error, HANG_UPS):
        return explain(error)
    return (
        "the TLS handshake failed: the peer hung up;"
        " its log says whether it timed out or has other TLS settings"
    )
