"""The outgoing frame queue."""

from ticketing._core.records import ALWAYS_RESENT, Request


class Outbox:
    """A FIFO queue of outgoing requests and other frames."""

    def __init__(self) -> None:
        self.items: list[bytes | Request] = []

    def take(self, serial: int) -> bytes:
        """Return all queued frames as bytes, and mark their requests as sent."""
        parts: list[bytes] = []
        for item in self.items:
            if not isinstance(item, Request):
                parts.append(item)
            elif not item.settled or item.op in ALWAYS_RESENT:  # abandoned requests aren't sent
                item.send_count += 1
                item.sent_serial = serial
                parts.append(item.frame)
        self.items.clear()
        return b"".join(parts)
