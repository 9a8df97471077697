"""Opens a TCP connection to a peer, within a time limit that leaves out DNS and TLS."""

import asyncio
import errno
import os
import socket

DIAL_S = 1.5
"""The connect timeout for each IP address."""


async def connect(sock: socket.socket, host: str, port: int) -> None:
    """Connect a socket to an IP address, or raise OSError.

    uvloop's `sock_connect` would need a thread, to look up even an IP address.
    """
    # Only a look-up turns the scope of a link-local address into its number.
    address = socket.getaddrinfo(host, port)[0][4] if "%" in host else (host, port)
    sock.setblocking(False)
    code = sock.connect_ex(address)
    if code == errno.EINPROGRESS:
        loop, is_writable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_writer(sock.fileno(), is_writable.set)
        try:
            async with asyncio.timeout(DIAL_S):
                await is_writable.wait()
        finally:
            loop.remove_writer(sock.fileno())
        code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if code:
        raise OSError(code, os.strerror(code))
