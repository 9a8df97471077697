"""Encodes and decodes client and server frames, for the adapter and the tests.

Integer fields are `int`, `keys` is `list[bytes]`, and all other fields are `bytes`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from struct import Struct
from typing import Any

from ticketing._wire import constants_gen as c
from ticketing._wire.frames import (
    HEADER,
    HEADER_BYTES,
    Malformed,
    check_length,
    decode_holders,
    decode_label,
    encode_keys,
)


@dataclass(frozen=True, slots=True)
class Layout:
    """A frame layout: the fixed-size fields and an optional variable-length tail."""

    name: str
    op: int
    fixed: Struct
    fields: tuple[str, ...]
    tail: str = ""


def _layout(name: str, op: int, fixed: str, fields: str, tail: str = "") -> Layout:
    return Layout(name, op, Struct(">" + fixed), tuple(fields.split()), tail)


CLIENT_FRAMES = (
    _layout(
        "hello", c.OP_HELLO, "BQI16s32s", "version client_id connection client_nonce mac", "label"
    ),
    _layout("acquire", c.OP_ACQUIRE, "QII", "request_id wait_ms lease_ms", "key"),
    _layout("acquire_set", c.OP_ACQUIRE_SET, "QII", "request_id wait_ms lease_ms", "keys"),
    _layout(
        "acquire_limited", c.OP_ACQUIRE_LIMITED, "QIIH", "request_id wait_ms lease_ms limit", "key"
    ),
    _layout("inspect", c.OP_INSPECT, "Q", "request_id", "key"),
    _layout("release", c.OP_RELEASE, "QQ", "request_id token", "key"),
    _layout("extend", c.OP_EXTEND, "QQI", "request_id token lease_ms", "key"),
    _layout("cancel", c.OP_CANCEL, "QQ", "request_id acquire_id", "key"),
    _layout("ping", c.OP_PING, "Q", "echo"),
)
SERVER_FRAMES = (
    _layout("welcome", c.REPLY_WELCOME, "BH32s32s", "role keepalive_s fingerprint proof", "leader"),
    _layout("granted", c.REPLY_GRANTED, "QQI", "request_id token waited_ms"),
    _layout("timed_out", c.REPLY_TIMED_OUT, "Q", "request_id"),
    _layout("overloaded", c.REPLY_OVERLOADED, "Q", "request_id"),
    _layout("released", c.REPLY_RELEASED, "Q", "request_id"),
    _layout("not_held", c.REPLY_NOT_HELD, "Q", "request_id"),
    _layout("extended", c.REPLY_EXTENDED, "QI", "request_id lease_ms"),
    _layout("cancelled", c.REPLY_CANCELLED, "Q", "request_id"),
    _layout("holders", c.REPLY_HOLDERS, "QIII", "request_id holders waiters paused_ms", "oldest"),
    _layout("dropped", c.REPLY_DROPPED, "QB", "token reason"),
    _layout("leader", c.REPLY_LEADER, "", "", "leader"),
    _layout("error", c.REPLY_ERROR, "QB", "request_id code", "text"),
    _layout("ping", c.REPLY_PING, "Q", "echo"),
)

_BY_NAME = {
    "client": {layout.name: layout for layout in CLIENT_FRAMES},
    "server": {layout.name: layout for layout in SERVER_FRAMES},
}
_BY_OP = {
    "client": {layout.op: layout for layout in CLIENT_FRAMES},
    "server": {layout.op: layout for layout in SERVER_FRAMES},
}
_BODY_BYTES = {"client": c.CLIENT_BODY_BYTES, "server": c.SERVER_BODY_BYTES}

# The allowed range of each restricted field, keyed by frame name and field name. All other fields
# accept any value that fits their size.
_VALUE_BOUNDS: dict[tuple[str, str], tuple[int, int]] = {
    ("acquire", "lease_ms"): (c.LEASE_MS_MIN, c.LEASE_MS_MAX),
    ("acquire_set", "lease_ms"): (c.LEASE_MS_MIN, c.LEASE_MS_MAX),
    ("acquire_limited", "lease_ms"): (c.LEASE_MS_MIN, c.LEASE_MS_MAX),
    ("acquire_limited", "limit"): (c.HOLDER_LIMIT_MIN, c.HOLDER_LIMIT_SHARED),
    ("extend", "lease_ms"): (c.LEASE_MS_MIN, c.LEASE_MS_MAX),
}


def encode(direction: str, name: str, fields: Mapping[str, int | bytes | Sequence[bytes]]) -> bytes:
    """Encode a frame, including its header. Raise Malformed if a value isn't allowed."""
    layout = _BY_NAME[direction].get(name)
    if layout is None:
        raise Malformed("frame", f"a {direction} sends no frame {name!r}")
    wanted = {*layout.fields, layout.tail} - {""}
    if set(fields) != wanted:
        raise Malformed("body", f"{name} takes {sorted(wanted)}, not {sorted(fields)}")
    try:
        fixed = layout.fixed.pack(*(fields[field] for field in layout.fields))
    except Exception as error:
        raise Malformed("body", f"{name}: {error}") from None
    body = fixed + _encode_tail(layout.tail, fields.get(layout.tail, b""))
    check_length("body", _BODY_BYTES[direction][layout.op], layout.op, len(body))
    frame = HEADER.pack(layout.op, len(body)) + body
    if layout.fixed.unpack(fixed) != tuple(fields[field] for field in layout.fields):
        raise Malformed("body", f"{name} has bytes of a wrong length")  # pack would pad or cut it
    decode(direction, frame)
    return frame


def decode(direction: str, frame: bytes) -> tuple[str, dict[str, Any]]:
    """Return a frame's name and fields, or raise Malformed if the frame is invalid."""
    if not frame:
        raise Malformed("stream", "no bytes")
    layout = _BY_OP[direction].get(frame[0])
    if layout is None:
        raise Malformed("frame", f"a {direction} sends no op 0x{frame[0]:02x}")
    if len(frame) < HEADER_BYTES:
        raise Malformed("stream", "the header is cut off")
    length = HEADER.unpack_from(frame)[1]
    check_length("frame", _BODY_BYTES[direction][layout.op], layout.op, length)
    if len(frame) != HEADER_BYTES + length:
        raise Malformed("stream", f"the body has {len(frame) - HEADER_BYTES} bytes, not {length}")
    values: dict[str, Any] = dict(
        zip(layout.fields, layout.fixed.unpack_from(frame, HEADER_BYTES), strict=True)
    )
    for field, value in values.items():
        low, high = _VALUE_BOUNDS.get((layout.name, field), (0, 2**64 - 1))
        if isinstance(value, int) and not low <= value <= high:
            raise Malformed("body", f"{field} {value} is not {low} to {high}")
    if direction == "server":
        _check_server_values(layout.name, values)
    tail = frame[HEADER_BYTES + layout.fixed.size :]
    if layout.tail == "keys":
        values["keys"] = _decode_keys(tail)
    elif layout.tail:
        _check_tail(layout.tail, tail, values)
        values[layout.tail] = tail
    return layout.name, values


def _check_server_values(name: str, values: Mapping[str, Any]) -> None:
    if name == "welcome":
        if values["role"] > c.ROLE_UNKNOWN:
            raise Malformed("body", f"role {values['role']} is unknown")
        if not c.KEEPALIVE_S_MIN <= values["keepalive_s"] <= c.KEEPALIVE_S_MAX:
            raise Malformed("body", f"keepalive_s {values['keepalive_s']} is out of bounds")
    elif name == "dropped":
        if not c.DROP_LEASE_OVER <= values["reason"] <= c.DROP_OTHER_CLIENT:
            raise Malformed("body", f"reason {values['reason']} is unknown")
    elif name == "error" and values["code"] not in c.ERRORS:
        raise Malformed("body", f"code {values['code']} is unknown")


def _check_tail(field: str, tail: bytes, values: Mapping[str, Any]) -> None:
    if field == "oldest":
        decode_holders(tail)
    elif field == "label" and values["version"] > c.PROTOCOL_VERSION_MIN:
        decode_label(tail)
    elif field == "label" and not all(0x21 <= byte <= 0x7E for byte in tail):
        raise Malformed("body", "label has bytes other than printable ASCII without space")


def _encode_tail(kind: str, value: int | bytes | Sequence[bytes]) -> bytes:
    if kind == "keys":
        if isinstance(value, int | bytes):
            raise Malformed("body", "keys takes a list of bytes")
        return encode_keys(list(value))
    if not isinstance(value, bytes):
        raise Malformed("body", f"{kind} takes bytes")
    return value


def _decode_keys(tail: bytes) -> list[bytes]:
    keys: list[bytes] = []
    count, at = tail[0], 1
    if not c.SET_KEYS_MIN <= count <= c.SET_KEYS_MAX:
        raise Malformed("body", f"keys: {count} keys are not {c.SET_KEYS_MIN} to {c.SET_KEYS_MAX}")
    for _ in range(count):
        if at >= len(tail):
            raise Malformed("body", "keys end early")
        length = tail[at]
        key = tail[at + 1 : at + 1 + length]
        if not c.KEY_BYTES_MIN <= length <= c.KEY_BYTES_MAX or len(key) < length:
            raise Malformed("body", f"keys: a key of {length} bytes")
        if keys and key <= keys[-1]:
            raise Malformed("body", "keys are not strictly rising")
        keys.append(key)
        at += 1 + length
    if at != len(tail):
        raise Malformed("body", "keys do not fill the body")
    return keys
