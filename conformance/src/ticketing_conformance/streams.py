"""Records the bytes sent over a connection, and splits them into frames.

As in TCP, a stream is just a sequence of bytes. Segment boundaries aren't recorded, so tests can't
depend on them.
"""

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache

from ticketing_spec import Spec, load_spec, load_version
from ticketing_spec.codec import Malformed, decode, decode_preamble

HEADER_BYTES = 3
GREETING_BYTES = 26

type Fields = dict[str, int | bytes | list[bytes]]


@cache
def the_spec() -> Spec:
    """Return the current protocol spec, loading it on first use."""
    return load_spec()


@cache
def spec_of(version: int) -> Spec:
    """Return the spec of one protocol version, loading it on first use."""
    return the_spec() if version == the_spec().version else load_version(version)


class StreamEnded(Exception):
    """The stream ended before the expected data arrived."""


class StreamSilent(Exception):
    """The expected data did not arrive in time."""


@dataclass
class Stream:
    """The bytes sent in one direction on a connection.

    This class is thread-safe as long as only one thread writes to the stream. `direction`
    identifies the sender: "client" or "server". `ended` is "" while the stream is open, and "eof"
    or "reset" afterwards.
    """

    direction: str
    condition: threading.Condition
    data: bytearray = field(default_factory=bytearray)
    ended: str = ""
    read: int = 0
    """The number of bytes that `next_frame` and `take` have returned so far."""

    def append(self, data: bytes) -> None:
        """Append bytes and wake any threads that are waiting for them."""
        with self.condition:
            self.data += data
            self.condition.notify_all()

    def end(self, how: str) -> None:
        """Record how the stream ended: "eof" or "reset". Only the first call has an effect."""
        with self.condition:
            self.ended = self.ended or how
            self.condition.notify_all()

    def wait(self, ready: Callable[[], bool], seconds: float, what: str) -> None:
        """Wait until `ready()` is true. `what` describes the expected data in error messages.

        Raises StreamEnded if the stream ends first, and StreamSilent after `seconds`.
        """
        deadline = time.monotonic() + seconds
        with self.condition:
            while not ready():
                if self.ended:
                    raise StreamEnded(f"{what} did not arrive: the stream ended with {self.ended}")
                left = deadline - time.monotonic()
                if left <= 0:
                    raise StreamSilent(f"{what} did not arrive within {seconds:g} s")
                self.condition.wait(left)

    def take(self, size: int, seconds: float, what: str) -> bytes:
        """Wait for the next `size` bytes and return them, raising the same errors as `wait`."""
        self.wait(lambda: len(self.data) - self.read >= size, seconds, what)
        with self.condition:
            data = bytes(self.data[self.read : self.read + size])
            self.read += size
        return data

    def next_frame(self, seconds: float, what: str = "a frame") -> bytes:
        """Wait for the next frame and return it with its header.

        Raises the same errors as `wait`.
        """

        def size() -> int:
            head = self.data[self.read : self.read + HEADER_BYTES]
            if len(head) < HEADER_BYTES:
                return HEADER_BYTES
            return HEADER_BYTES + int.from_bytes(head[1:3], "big")

        self.wait(lambda: len(self.data) - self.read >= max(size(), HEADER_BYTES), seconds, what)
        return self.take(size(), seconds, what)

    def unread(self) -> bytes:
        """Return the bytes that `next_frame` and `take` haven't returned yet."""
        with self.condition:
            return bytes(self.data[self.read :])

    def whole(self) -> bytes:
        """Return all bytes sent so far."""
        with self.condition:
            return bytes(self.data)


def cut(direction: str, data: bytes) -> tuple[list[bytes], bytes]:
    """Split a stream into frames, and return them along with any leftover bytes.

    The greeting counts as a frame. Opcodes and bodies aren't validated, so this also works on
    invalid streams.
    """
    pieces: list[bytes] = []
    position = 0
    if direction == "server":
        if len(data) < GREETING_BYTES:
            return [], data
        pieces.append(data[:GREETING_BYTES])
        position = GREETING_BYTES
    while len(data) - position >= HEADER_BYTES:
        end = position + HEADER_BYTES + int.from_bytes(data[position + 1 : position + 3], "big")
        if end > len(data):
            break
        pieces.append(data[position:end])
        position = end
    return pieces, data[position:]


def read_piece(direction: str, number: int, piece: bytes) -> tuple[str, Fields]:
    """Decode a frame and return its name and fields, or raise Malformed if it is invalid.

    `number` is the frame's zero-based position in the stream. The greeting counts as the server's
    first frame.
    """
    if direction == "server" and number == 0:
        return "greeting", dict(decode_preamble(the_spec(), "greeting", piece))
    name, fields = decode(the_spec(), direction, piece)
    return name, dict(fields)


def read_stream(direction: str, data: bytes) -> list[tuple[str, Fields]]:
    """Decode every frame in a stream, raising Malformed if any is invalid or incomplete."""
    pieces, rest = cut(direction, data)
    frames = [read_piece(direction, number, piece) for number, piece in enumerate(pieces)]
    if rest:
        raise Malformed("stream", f"{len(rest)} bytes of an unfinished frame at the end")
    return frames


@dataclass
class Connection:
    """A connection's two streams: client to server, and server to client.

    The streams share a condition variable, so a thread can wait on both at once.
    """

    number: int
    condition: threading.Condition = field(default_factory=threading.Condition)
    up: Stream = field(init=False)
    down: Stream = field(init=False)

    def __post_init__(self) -> None:
        self.up = Stream("client", self.condition)
        self.down = Stream("server", self.condition)

    def stream(self, direction: str) -> Stream:
        """Return one of the streams: `up` (from the client) or `down` (from the server)."""
        return self.up if direction == "up" else self.down
