"""Sets the socket options that a connection can do without."""

import socket
from contextlib import suppress


def set_optional(connected: socket.socket, level: int, **options: int) -> None:
    """Set options by their names in `socket`, and skip those that the system lacks or refuses."""
    for name, value in options.items():
        if hasattr(socket, name):
            with suppress(OSError):
                connected.setsockopt(level, getattr(socket, name), value)
