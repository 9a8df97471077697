"""Measures the round trip to a peer, without I/O."""

from collections import deque
from collections.abc import Iterable

from ticketing_server.peers.frames import ECHO, ECHO_REPLY, BadFrame, frame
from ticketing_server.protocol import formats_gen as formats

SAMPLES = 5
_ECHO = formats.ECHO_HEAD
"""The sender's clock, and its `of_majority`, both in nanoseconds."""


class RoundTrip:
    """The echoes between this node and one peer."""

    def __init__(self) -> None:
        """Start with nothing measured."""
        self._samples_ns: deque[int] = deque(maxlen=SAMPLES)
        self.asked_ns = 0
        """When the echo was sent that the peer has answered last."""
        self.peer_to_majority_ns = 0
        """The round trip between the peer and its nearest majority, or 0 if it is unknown."""

    @property
    def ns(self) -> int | None:
        """The shortest of the latest round trips, so that a pause of either node doesn't count."""
        return min(self._samples_ns) if len(self._samples_ns) == SAMPLES else None

    @property
    def recent_ns(self) -> int | None:
        """The shorter of the last two round trips, which shows a change sooner than `ns`."""
        samples = self._samples_ns
        return min(samples[-1], samples[-2]) if len(samples) > 1 else None

    def add(self, took_ns: int) -> None:
        """Record the round trip of one echo."""
        self._samples_ns.append(took_ns)

    def ask(self, now_ns: int, to_majority_ns: int) -> bytes:
        """Return the frame that begins a measurement."""
        return frame(ECHO, _ECHO.pack(now_ns, to_majority_ns))

    def receive(self, kind: int, body: bytes, now_ns: int) -> bytes:
        """Handle an `ECHO` or its reply, and return what to send."""
        if len(body) != _ECHO.size:
            raise BadFrame(f"an echo must have {_ECHO.size} bytes (got {len(body)})")
        sent_ns, to_majority_ns = _ECHO.unpack(body)
        if kind == ECHO:
            self.peer_to_majority_ns = to_majority_ns
            return frame(ECHO_REPLY, body)
        self.asked_ns = sent_ns
        self.add(max(0, now_ns - sent_ns))
        return b""


def of_majority(round_trips_ns: Iterable[int], slots: int) -> int:
    """Return the time in which a majority answers a node, or 0 if too few peers are measured."""
    nearest = sorted(round_trips_ns)[: slots // 2]
    return nearest[-1] if nearest and len(nearest) == slots // 2 else 0


def recent_to_majority(peers: Iterable[RoundTrip], slots: int) -> int:
    """Return the round trip from which a node derives its timeout extension (`extra_ms`)."""
    return of_majority((ns for peer in peers if (ns := peer.recent_ns) is not None), slots)
