"""Encodes client frames and decodes server frames.

Numeric fields are represented as `int`, and all other fields as `bytes`.
"""

from collections.abc import Callable, Iterator, Sequence
from struct import Struct

from ticketing._wire import constants_gen as c

HEADER = Struct(">BH")
HEADER_BYTES = HEADER.size

type WireHolder = tuple[int, int, int, str]
"""An entry of a `holders` frame: its token, limit, remaining milliseconds and label."""


class Malformed(ValueError):
    """Raised for data that violates the protocol. `layer` is "stream", "frame" or "body"."""

    def __init__(self, layer: str, why: str) -> None:
        super().__init__(why)
        self.layer = layer


def _check_length(op: int, length: int) -> None:
    low, high = c.SERVER_BODY_BYTES[op]
    if not low <= length <= high:
        raise Malformed("frame", f"a body of {length} bytes, but {chr(op)} needs {low} to {high}")


def is_control(char: str) -> bool:
    """Return whether a character is one of the control characters that no label may contain."""
    return char < " " or "\x7f" <= char <= "\x9f"


def decode_label(label: bytes) -> str:
    """Return a label, which may be empty, as text. Raise Malformed if it is invalid."""
    try:
        text = label.decode()
    except UnicodeDecodeError:
        raise Malformed("body", "a label is not valid UTF-8") from None
    if len(label) > c.LABEL_BYTES_MAX or any(map(is_control, text)):
        raise Malformed("body", "a label is too long, or has a control character")
    return text


# Client frames

_ACQUIRE = Struct(">BHQII")
_LIMITED = Struct(">BHQIIH")
_TWO_IDS = Struct(">BHQQ")
_EXTEND = Struct(">BHQQI")
_ECHO = Struct(">BHQ")


def acquire_frame(request_id: int, wait_ms: int, lease_ms: int, key: bytes) -> bytes:
    """Encode an acquire request for a single key."""
    return _ACQUIRE.pack(c.OP_ACQUIRE, 16 + len(key), request_id, wait_ms, lease_ms) + key


def acquire_set_frame(request_id: int, wait_ms: int, lease_ms: int, keys: Sequence[bytes]) -> bytes:
    """Encode an acquire request for a set of keys, which must be sorted and distinct."""
    tail = bytes([len(keys)]) + b"".join(bytes([len(key)]) + key for key in keys)
    return _ACQUIRE.pack(c.OP_ACQUIRE_SET, 16 + len(tail), request_id, wait_ms, lease_ms) + tail


def acquire_limited_frame(
    request_id: int, wait_ms: int, lease_ms: int, limit: int, key: bytes
) -> bytes:
    """Encode an acquire request for a key that other tickets may hold too."""
    head = _LIMITED.pack(c.OP_ACQUIRE_LIMITED, 18 + len(key), request_id, wait_ms, lease_ms, limit)
    return head + key


def inspect_frame(request_id: int, key: bytes) -> bytes:
    """Encode a request for the holders of a key."""
    return _ECHO.pack(c.OP_INSPECT, 8 + len(key), request_id) + key


def release_frame(request_id: int, token: int, key: bytes) -> bytes:
    """Encode a request to release a ticket."""
    return _TWO_IDS.pack(c.OP_RELEASE, 16 + len(key), request_id, token) + key


def extend_frame(request_id: int, token: int, lease_ms: int, key: bytes) -> bytes:
    """Encode a request to extend a lease."""
    return _EXTEND.pack(c.OP_EXTEND, 20 + len(key), request_id, token, lease_ms) + key


def cancel_frame(request_id: int, acquire_id: int, key: bytes) -> bytes:
    """Encode a request to cancel an acquire."""
    return _TWO_IDS.pack(c.OP_CANCEL, 16 + len(key), request_id, acquire_id) + key


def ping_frame(echo: int) -> bytes:
    """Return a ping frame. The server's reply contains the same `echo`."""
    return _ECHO.pack(c.OP_PING, 8, echo)


# Server frames


class Reply:
    """A decoded server frame. Each subclass takes the frame's fields in their wire order.

    The classes are written out, because named tuples and dataclasses are slow to import. For speed,
    no constructor calls its parent's.
    """

    __slots__ = ("op",)
    op: int


class RequestReply(Reply):
    """A reply that names its request. For a ping, `request_id` is the echo."""

    __slots__ = ("request_id",)

    def __init__(self, op: int, request_id: int) -> None:
        self.op = op
        self.request_id = request_id


class GrantedReply(RequestReply):
    """An acquire was granted after it had waited `waited_ms` on the server."""

    __slots__ = ("token", "waited_ms")

    def __init__(self, op: int, request_id: int, token: int, waited_ms: int) -> None:
        self.op = op
        self.request_id = request_id
        self.token = token
        self.waited_ms = waited_ms


class ExtendedReply(RequestReply):
    """A lease was extended, and `lease_ms` of it remain."""

    __slots__ = ("lease_ms",)

    def __init__(self, op: int, request_id: int, lease_ms: int) -> None:
        self.op = op
        self.request_id = request_id
        self.lease_ms = lease_ms


class HoldersReply(RequestReply):
    """The result of an inspect request. `decode_holders` decodes `oldest`."""

    __slots__ = ("holders", "oldest", "paused_ms", "waiters")

    def __init__(
        self, op: int, request_id: int, holders: int, waiters: int, paused_ms: int, oldest: bytes
    ) -> None:
        self.op = op
        self.request_id = request_id
        self.holders = holders
        self.waiters = waiters
        self.paused_ms = paused_ms
        self.oldest = oldest


class ErrorReply(RequestReply):
    """An error about a request, or about the connection if `request_id` is 0."""

    __slots__ = ("code", "text")

    def __init__(self, op: int, request_id: int, code: int, text: bytes) -> None:
        self.op = op
        self.request_id = request_id
        self.code = code
        self.text = text


class DroppedReply(Reply):
    """The server's notice that a ticket has ended."""

    __slots__ = ("reason", "token")

    def __init__(self, op: int, token: int, reason: int) -> None:
        self.op = op
        self.token = token
        self.reason = reason


class WelcomeReply(Reply):
    """The server's answer to the hello. Its proof has not been checked yet."""

    __slots__ = ("fingerprint", "keepalive_s", "leader", "proof", "role")

    def __init__(
        self, op: int, role: int, keepalive_s: int, fingerprint: bytes, proof: bytes, leader: bytes
    ) -> None:
        self.op = op
        self.role = role
        self.keepalive_s = keepalive_s
        self.fingerprint = fingerprint
        self.proof = proof
        self.leader = leader


class LeaderReply(Reply):
    """A redirect to the leader, whose address is empty if it is unknown."""

    __slots__ = ("leader",)

    def __init__(self, op: int, leader: bytes) -> None:
        self.op = op
        self.leader = leader


_FIXED_REPLIES: dict[bytes, tuple[Struct, Callable[..., Reply]]] = {
    HEADER.pack(op, Struct(">" + fields).size): (Struct(">Bxx" + fields), reply_class)
    for op, fields, reply_class in (
        (c.REPLY_GRANTED, "QQI", GrantedReply),
        (c.REPLY_TIMED_OUT, "Q", RequestReply),
        (c.REPLY_OVERLOADED, "Q", RequestReply),
        (c.REPLY_RELEASED, "Q", RequestReply),
        (c.REPLY_NOT_HELD, "Q", RequestReply),
        (c.REPLY_EXTENDED, "QI", ExtendedReply),
        (c.REPLY_CANCELLED, "Q", RequestReply),
        (c.REPLY_DROPPED, "QB", DroppedReply),
        (c.REPLY_PING, "Q", RequestReply),
    )
}
_TAILED_REPLIES: dict[int, tuple[Struct, Callable[..., Reply]]] = {
    c.REPLY_WELCOME: (Struct(">BH32s32s"), WelcomeReply),
    c.REPLY_LEADER: (Struct(">"), LeaderReply),
    c.REPLY_ERROR: (Struct(">QB"), ErrorReply),
    c.REPLY_HOLDERS: (Struct(">QIII"), HoldersReply),
}
_HOLDER = Struct(">QHIB")


def decode_holders(tail: bytes) -> list[WireHolder]:
    """Decode the tail of a `holders` frame. Raise Malformed if it is invalid."""
    holders: list[WireHolder] = []
    at = 0
    while len(tail) - at >= _HOLDER.size:
        token, limit, remaining_ms, length = _HOLDER.unpack_from(tail, at)
        at += _HOLDER.size + length
        if limit == 0:
            raise Malformed("body", "a holder has the limit 0")
        holders.append((token, limit, remaining_ms, decode_label(tail[at - length : at])))
    if at != len(tail):
        raise Malformed("body", "the body ends inside a holder")
    if len(holders) > c.INSPECT_HOLDERS_MAX:
        raise Malformed("body", f"{len(holders)} holders are listed")
    return holders


class ReplyReader:
    """Splits the server's stream into frames."""

    def __init__(self) -> None:
        self._rest = b""

    @property
    def buffered_bytes(self) -> int:
        """The number of bytes buffered for an incomplete frame."""
        return len(self._rest)

    def feed(self, data: bytes) -> Iterator[Reply]:
        """Consume received bytes, and yield each complete frame.

        If the data is invalid, yield the frames that precede the error, then raise Malformed.
        """
        if self._rest:
            data = self._rest + data
            self._rest = b""
        at, end = 0, len(data)
        fixed_replies = _FIXED_REPLIES
        while at < end:
            fixed = fixed_replies.get(data[at : at + 3])
            if fixed is not None:
                layout, reply_class = fixed
                size = layout.size
                if end - at < size:
                    break
                yield reply_class(*layout.unpack_from(data, at))
                at += size
                continue
            op = data[at]
            if op not in c.SERVER_BODY_BYTES:
                raise Malformed("frame", f"op 0x{op:02x} is unknown")
            if end - at < HEADER_BYTES:
                break
            length = data[at + 1] << 8 | data[at + 2]
            _check_length(op, length)
            body = at + HEADER_BYTES
            if end - body < length:
                break
            layout, reply_class = _TAILED_REPLIES[op]
            tail = data[body + layout.size : body + length]
            yield reply_class(op, *layout.unpack_from(data, body), tail)
            at = body + length
        self._rest = data[at:]
