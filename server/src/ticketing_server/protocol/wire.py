"""Decodes version 4 and 5 frames into commands, and encodes replies.

A request becomes a **command**: a flat tuple `(op, request_id, operand, tail)`, exactly as a
precompiled Struct unpacks it. Ids and tokens remain 8-byte strings, because most are simply copied
into a reply. They are big-endian, so they sort in numeric order. `operand` holds the 8 bytes after
the request id: the wait and lease for an acquire, the token for a release or extend, and the
acquire request's id for a cancel. An inspect request has no operand.

Single-key acquire, release and cancel requests share a layout and are shorter than 256 bytes. The
low byte of the length therefore selects the Struct, and the parser only has to check that the high
byte is 0. Opcodes are kept to one byte because Python caches small integers; larger values would
require an allocation for each command.
"""

import re
import struct
from collections.abc import Callable, Iterator
from struct import Struct
from typing import Any, NamedTuple

from ticketing_server.protocol import constants_gen as c

type Command = tuple[int, bytes, bytes, Any]
"""A parsed request: (op, request id, operand, tail).

`operand` is the 8 bytes after the request id. `tail` is usually a key. In a multi-key request it is
a tuple of keys. In an extend request the lease comes before the key, and in an acquire_limited
request the limit does.
"""

ACQUIRE = c.OP_ACQUIRE
ACQUIRE_SET = c.OP_ACQUIRE_SET
RELEASE = c.OP_RELEASE
EXTEND = c.OP_EXTEND
CANCEL = c.OP_CANCEL
ACQUIRE_LIMITED = c.OP_ACQUIRE_LIMITED
INSPECT = c.OP_INSPECT
SHARING_OPS = frozenset((ACQUIRE_LIMITED, INSPECT))
"""The requests that need `SHARING_PROTOCOL`, and a table of `limits.SHARING_VERSION`."""
SHARING_PROTOCOL = 5

HEADER_BYTES = 3
_ID_AND_OPERAND_BYTES = 16
LEASE_BYTES = 4
LIMIT_BYTES = 2
ONE_KEY_MIN = _ID_AND_OPERAND_BYTES + c.KEY_BYTES_MIN
ONE_KEY_MAX = _ID_AND_OPERAND_BYTES + c.KEY_BYTES_MAX
EXTEND_MIN = ONE_KEY_MIN + LEASE_BYTES
EXTEND_MAX = ONE_KEY_MAX + LEASE_BYTES
SET_MIN = _ID_AND_OPERAND_BYTES + 1 + c.SET_KEYS_MIN * (1 + c.KEY_BYTES_MIN)
SET_MAX = _ID_AND_OPERAND_BYTES + 1 + c.SET_KEYS_MAX * (1 + c.KEY_BYTES_MAX)
HELLO_FIXED = 61
HELLO_MIN = HELLO_FIXED + c.LABEL_BYTES_MIN
HELLO_MAX = HELLO_FIXED + c.LABEL_BYTES_MAX

type _Bounds = dict[int, tuple[str, int, int]]
_BOUNDS_OF_4: _Bounds = {
    c.OP_HELLO: ("hello", HELLO_MIN, HELLO_MAX),
    c.OP_ACQUIRE: ("acquire", ONE_KEY_MIN, ONE_KEY_MAX),
    c.OP_ACQUIRE_SET: ("acquire_set", SET_MIN, SET_MAX),
    c.OP_RELEASE: ("release", ONE_KEY_MIN, ONE_KEY_MAX),
    c.OP_EXTEND: ("extend", EXTEND_MIN, EXTEND_MAX),
    c.OP_CANCEL: ("cancel", ONE_KEY_MIN, ONE_KEY_MAX),
    c.OP_PING: ("ping", 8, 8),
}
BOUNDS = _BOUNDS_OF_4 | {
    ACQUIRE_LIMITED: ("acquire_limited", ONE_KEY_MIN + LIMIT_BYTES, ONE_KEY_MAX + LIMIT_BYTES),
    INSPECT: ("inspect", 8 + c.KEY_BYTES_MIN, 8 + c.KEY_BYTES_MAX),
}
"""Maps each opcode to its name and its minimum and maximum body length."""
_LIMIT_MIN = c.HOLDER_LIMIT_MIN.to_bytes(LIMIT_BYTES, "big")
_NOT_IN_LABEL = re.compile(r"[\x00-\x1f\x7f-\x9f\udc80-\udcff]")
"""Matches control characters, and what `surrogateescape` makes of invalid UTF-8."""

NO_REQUEST = bytes(8)


def _head(op: int, length: int) -> bytes:
    return bytes((op, length >> 8, length & 255))


_PROXY_BEGINNINGS = (b"P", b"\r")
"""The first byte of a PROXY protocol header, in its versions 1 and 2."""
KEEP_ALIVE = bytes((c.OP_PING, 0, 8)) + bytes(8)
"""The ping frame that an idle client sends. The reply has the same bytes."""
GRANTED = _head(c.REPLY_GRANTED, 20)
NOT_WAITED = bytes(4)
TIMED_OUT = _head(c.REPLY_TIMED_OUT, 8)
OVERLOADED = _head(c.REPLY_OVERLOADED, 8)
RELEASED = _head(c.REPLY_RELEASED, 8)
NOT_HELD = _head(c.REPLY_NOT_HELD, 8)
EXTENDED = _head(c.REPLY_EXTENDED, 12)
CANCELLED = _head(c.REPLY_CANCELLED, 8)
DROPPED = _head(c.REPLY_DROPPED, 9)
SIGN_OF_LIFE = DROPPED + bytes(8) + bytes([c.DROP_LEASE_OVER])
"""The only frame that a server may send unasked to no effect: no ticket has the token 0."""
PONG = _head(c.REPLY_PING, 8)
OTHER_KEYS = _head(1, 8)
"""The internal reply used if a version 3 release request lists the wrong keys."""


class BadFrame(Exception):
    """Raised if a frame is invalid.

    The message identifies the invalid field and describes its allowed values.
    """

    def __init__(self, text: str, request_id: bytes = NO_REQUEST) -> None:
        super().__init__(text)
        self.text = text
        self.request_id = request_id


class Hello(NamedTuple):
    """A parsed hello frame."""

    version: int
    client_id: bytes
    number: int
    client_nonce: bytes
    mac: bytes
    label: bytes

    def covered(self) -> bytes:
        """Return the fields that the MAC covers, in their wire format."""
        return (
            bytes((self.version,))
            + self.client_id
            + self.number.to_bytes(4, "big")
            + self.client_nonce
            + self.label
        )


class Split(NamedTuple):
    """The result of parsing a buffer.

    Holds the commands, the number of bytes consumed, and an error if a frame was invalid.
    """

    commands: list[Command]
    used: int
    bad: BadFrame | None


def _no_key(_data: bytes, _at: int = 0) -> Command:
    return (0, b"", b"", b"")


_LAYOUTS = [
    Struct(f">B2x8s8s{length - _ID_AND_OPERAND_BYTES}s")
    if ONE_KEY_MIN <= length <= ONE_KEY_MAX
    else None
    for length in range(256)
]
_UNPACK: list[Callable[[bytes, int], Any]] = [
    _no_key if layout is None else layout.unpack_from for layout in _LAYOUTS
]
_ITER_UNPACK: list[Callable[[bytes], Iterator[Any]] | None] = [
    None if layout is None else layout.iter_unpack for layout in _LAYOUTS
]
_ONE_KEY_OPS = frozenset((ACQUIRE, RELEASE, CANCEL))
_PLAIN_OPS = bytes((c.OP_ACQUIRE, c.OP_RELEASE, c.OP_CANCEL))


def split_uniform(data: bytes) -> list[Command] | None:
    """Parse a buffer in which all frames are complete and have the same length.

    This fast path handles only acquire, release and cancel requests. It returns None for any other
    input, and the caller must then use `split`.
    """
    size = len(data)
    if size > HEADER_BYTES:
        low = data[2]
        if size == low + HEADER_BYTES:
            command = _UNPACK[low](data, 0)
            if command[0] in _ONE_KEY_OPS and not data[1]:
                return [command]
        else:
            iterate = _ITER_UNPACK[low]
            span = low + HEADER_BYTES
            if iterate is not None and not size % span and _is_uniform(data, span, size):
                return list(iterate(data))
    return None


def _is_uniform(data: bytes, span: int, size: int) -> bool:
    """Whether every frame is an acquire, release or cancel request of length `span`."""
    count = size // span
    return (
        data[2::span] == data[2:3] * count
        and data[1::span] == bytes(count)
        and not data[::span].translate(None, _PLAIN_OPS)
    )


def split(data: bytes, pongs: list[bytes], protocol: int = c.PROTOCOL_VERSION_MIN) -> Split:
    """Read every complete frame in a buffer. Replies to pings are appended to `pongs`.

    `protocol` is the version in the connection's hello.
    """
    known = BOUNDS if protocol >= SHARING_PROTOCOL else _BOUNDS_OF_4
    size = len(data)
    commands: list[Command] = []
    append = commands.append
    unpack = _UNPACK
    one_key_ops = _ONE_KEY_OPS
    at = 0
    try:
        while True:
            try:
                while True:
                    low = data[at + 2]
                    command = unpack[low](data, at)
                    if command[0] not in one_key_ops or data[at + 1]:
                        break
                    append(command)
                    at += low + 3
            except IndexError, struct.error:
                # The buffer ends in the middle of a frame or its header.
                pass
            if at + HEADER_BYTES > size:
                if at < size and data[at] not in known:
                    raise _unknown_op(data[at], known)
                break
            op, end = _check_header(data, at, known)
            if end > size:
                break
            if op == c.OP_PING:
                pongs.append(PONG + data[at + HEADER_BYTES : end])
            else:
                append(_read_long(op, data[at + HEADER_BYTES : end]))
            at = end
    except BadFrame as bad:
        return Split(commands, at, bad)
    return Split(commands, at, None)


def _request_ops(known: _Bounds) -> str:
    return " ".join(chr(op) for op in known if op != c.OP_HELLO)


def _unknown_op(op: int, known: _Bounds) -> BadFrame:
    return BadFrame(f"op must be one of H {_request_ops(known)} (got 0x{op:02X})")


def _check_header(data: bytes, at: int, known: _Bounds) -> tuple[int, int]:
    """Return a frame's opcode and end offset. Raise BadFrame if the header is invalid."""
    op = data[at]
    length = data[at + 1] << 8 | data[at + 2]
    bounds = known.get(op)
    if bounds is None:
        raise _unknown_op(op, known)
    name, low, high = bounds
    if op == c.OP_HELLO:
        ops = _request_ops(known)
        raise BadFrame(f"op must be one of {ops} after the welcome (got a second H)")
    if not low <= length <= high:
        raise BadFrame(f"length of {name} must be {low} to {high} (got {length})")
    return op, at + HEADER_BYTES + length


def _read_long(op: int, body: bytes) -> Command:
    """Parse a request that the precompiled Structs don't cover."""
    request_id = body[:8]
    operand = body[8:16]
    tail = body[16:]
    if op == c.OP_ACQUIRE_SET:
        try:
            return (ACQUIRE_SET, request_id, operand, read_keys(tail))
        except BadFrame as bad:
            raise BadFrame(bad.text, request_id) from None
    if op == INSPECT:
        return (op, request_id, b"", body[8:])
    if op == ACQUIRE_LIMITED and tail < _LIMIT_MIN:
        text = f"limit must be {c.HOLDER_LIMIT_MIN} to {c.HOLDER_LIMIT_SHARED} (got {tail[1]})"
        raise BadFrame(text, request_id)
    return (op, request_id, operand, tail)


def read_keys(tail: bytes) -> tuple[bytes, ...]:
    """Parse the keys of a multi-key request.

    Raise BadFrame unless there are 2 to 16 keys in strictly ascending order.
    """
    count = tail[0]
    if not c.SET_KEYS_MIN <= count <= c.SET_KEYS_MAX:
        raise BadFrame(f"keys must be {c.SET_KEYS_MIN} to {c.SET_KEYS_MAX} (got {count})")
    keys = []
    at = 1
    before = b""
    for place in range(1, count + 1):
        if at >= len(tail):
            raise BadFrame(f"keys: the body ends before key {place} of {count}")
        length = tail[at]
        if not c.KEY_BYTES_MIN <= length <= c.KEY_BYTES_MAX:
            raise BadFrame(
                f"keys: key {place} must have {c.KEY_BYTES_MIN} to {c.KEY_BYTES_MAX} bytes"
                f" (got {length})"
            )
        key = tail[at + 1 : at + 1 + length]
        if len(key) < length:
            raise BadFrame(f"keys: the body ends inside key {place} of {count}")
        if key <= before:
            raise BadFrame(f"keys must be in ascending order (check keys {place - 1} and {place})")
        keys.append(key)
        before = key
        at += 1 + length
    if at != len(tail):
        raise BadFrame(f"keys: {len(tail) - at} more bytes after the last key")
    return tuple(keys)


def read_hello(data: bytes) -> tuple[Hello, int] | int | None:
    """Parse the hello frame at the start of a buffer.

    Return the hello and its length, or None if it is incomplete. If its protocol version is
    unsupported, return just the version number.
    """
    if data.startswith(_PROXY_BEGINNINGS):
        raise BadFrame("op must be H (hello); if a load balancer sends PROXY protocol, turn it off")
    if data and data[0] != c.OP_HELLO:
        raise BadFrame("op must be H (hello) before the welcome")
    if len(data) < HEADER_BYTES:
        return None
    length = data[1] << 8 | data[2]
    if not HELLO_MIN <= length <= HELLO_MAX:
        raise BadFrame(f"length of hello must be {HELLO_MIN} to {HELLO_MAX}")
    if len(data) == HEADER_BYTES:
        return None
    if not c.PROTOCOL_VERSION_MIN <= data[3] <= c.PROTOCOL_VERSION:
        return data[3]
    end = HEADER_BYTES + length
    if len(data) < end:
        return None
    body = data[HEADER_BYTES:end]
    label = body[HELLO_FIXED:]
    _check_label(label, body[0])
    hello = Hello(
        body[0], body[1:9], int.from_bytes(body[9:13], "big"), body[13:29], body[29:61], label
    )
    return hello, end


def _check_label(label: bytes, protocol: int) -> None:
    if protocol < SHARING_PROTOCOL:
        if not all(0x21 <= byte <= 0x7E for byte in label):
            raise BadFrame("label must be printable ASCII without spaces")
    elif _NOT_IN_LABEL.search(label.decode("utf-8", "surrogateescape")):
        raise BadFrame("label must be UTF-8 without control characters")


def welcome(fields: bytes, proof: bytes, leader: bytes) -> bytes:
    """Return a welcome frame. `fields` comes from `welcome_fields`."""
    return _head(c.REPLY_WELCOME, 67 + len(leader)) + fields + proof + leader


def welcome_fields(role: int, keepalive_s: int, fingerprint: bytes) -> bytes:
    """Encode the role, keep-alive interval and fingerprint for a welcome frame.

    The server's proof is computed over these fields and the leader's address.
    """
    return bytes((role,)) + keepalive_s.to_bytes(2, "big") + fingerprint


def error(code: int, text: str, request_id: bytes = NO_REQUEST) -> bytes:
    """Return an error frame. If the text is too long, it is truncated."""
    tail = text.encode("ascii", "replace")[: c.ERROR_TEXT_BYTES_MAX]
    return _head(c.REPLY_ERROR, 9 + len(tail)) + request_id + bytes((code,)) + tail


def holders(request_id: bytes, fields: bytes) -> bytes:
    """Return a `holders` frame. `fields` is everything after the request id."""
    return _head(c.REPLY_HOLDERS, 8 + len(fields)) + request_id + fields


def leader(address: bytes) -> bytes:
    """Return a `leader` frame, which tells the client to reconnect elsewhere."""
    return _head(c.REPLY_LEADER, len(address)) + address
