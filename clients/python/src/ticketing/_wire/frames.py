"""Encodes client frames and decodes server frames.

Numeric fields are represented as `int`, and all other fields as `bytes`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from struct import Struct
from typing import Any

from ticketing._wire import constants_gen as c

HEADER = Struct(">BH")
HEADER_BYTES = HEADER.size

Reply = tuple[Any, ...]
"""A decoded frame: its opcode, its fixed-size fields and any variable-length tail."""
WireHolder = tuple[int, int, int, str]
"""An entry of a `holders` frame: its token, limit, remaining milliseconds and label."""


class Malformed(ValueError):
    """Raised for data that violates the protocol. `layer` is "stream", "frame" or "body"."""

    def __init__(self, layer: str, why: str) -> None:
        super().__init__(why)
        self.layer = layer


def check_length(layer: str, bounds: tuple[int, int], op: int, length: int) -> None:
    """Raise Malformed if `length` isn't a valid body length for this opcode."""
    low, high = bounds
    if not low <= length <= high:
        raise Malformed(layer, f"a body of {length} bytes, but {chr(op)} needs {low} to {high}")


def is_control(char: str) -> bool:
    """Return whether a character is one of the control characters that no label may contain."""
    return char < " " or "\x7f" <= char <= "\x9f"


def decode_label(label: bytes) -> str:
    """Return a label of version 5, or an empty one, as text. Raise Malformed if it is invalid."""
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
    tail = encode_keys(keys)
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


def encode_keys(keys: Sequence[bytes]) -> bytes:
    """Encode a set of keys as a count followed by the length-prefixed keys."""
    if any(len(key) > 255 for key in keys) or len(keys) > 255:
        raise Malformed("body", "a key is too long, or there are too many")
    return bytes([len(keys)]) + b"".join(bytes([len(key)]) + key for key in keys)


# Server frames

_FIXED_REPLIES = {
    HEADER.pack(op, Struct(">" + fields).size): Struct(">Bxx" + fields)
    for op, fields in (
        (c.REPLY_GRANTED, "QQI"),
        (c.REPLY_TIMED_OUT, "Q"),
        (c.REPLY_OVERLOADED, "Q"),
        (c.REPLY_RELEASED, "Q"),
        (c.REPLY_NOT_HELD, "Q"),
        (c.REPLY_EXTENDED, "QI"),
        (c.REPLY_CANCELLED, "Q"),
        (c.REPLY_DROPPED, "QB"),
        (c.REPLY_PING, "Q"),
    )
}
_TAILED_REPLIES = {
    c.REPLY_WELCOME: Struct(">BH32s32s"),
    c.REPLY_LEADER: Struct(">"),
    c.REPLY_ERROR: Struct(">QB"),
    c.REPLY_HOLDERS: Struct(">QIII"),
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
        """Consume received bytes, and yield each complete frame as a tuple.

        Each tuple contains the opcode, the fixed-size fields and any variable-length tail. If the
        data is invalid, yield the frames that precede the error, then raise Malformed.
        """
        if self._rest:
            data = self._rest + data
            self._rest = b""
        at, end = 0, len(data)
        fixed_replies = _FIXED_REPLIES
        while at < end:
            fixed = fixed_replies.get(data[at : at + 3])
            if fixed is not None:
                size = fixed.size
                if end - at < size:
                    break
                yield fixed.unpack_from(data, at)
                at += size
                continue
            op = data[at]
            if op not in c.SERVER_BODY_BYTES:
                raise Malformed("frame", f"op 0x{op:02x} is unknown")
            if end - at < HEADER_BYTES:
                break
            length = data[at + 1] << 8 | data[at + 2]
            check_length("frame", c.SERVER_BODY_BYTES[op], op, length)
            body = at + HEADER_BYTES
            if end - body < length:
                break
            fields = _TAILED_REPLIES[op]
            tail = data[body + fields.size : body + length]
            yield (op, *fields.unpack_from(data, body), tail)
            at = body + length
        self._rest = data[at:]
