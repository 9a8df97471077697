"""Decodes requests and encodes replies, for tests that play the server."""

import struct
from collections.abc import Mapping
from typing import Any

from ticketing._wire import constants_gen as c
from ticketing._wire.frames import HEADER

# A layout is the format of the fixed-size fields, their names, and the name of the tail, if any.
_REQUESTS = {
    c.OP_HELLO: ("hello", "BQI16s32s", "version client_id connection client_nonce mac", "label"),
    c.OP_ACQUIRE: ("acquire", "QII", "request_id wait_ms lease_ms", "key"),
    c.OP_ACQUIRE_SET: ("acquire_set", "QII", "request_id wait_ms lease_ms", "keys"),
    c.OP_ACQUIRE_LIMITED: ("acquire_limited", "QIIH", "request_id wait_ms lease_ms limit", "key"),
    c.OP_INSPECT: ("inspect", "Q", "request_id", "key"),
    c.OP_RELEASE: ("release", "QQ", "request_id token", "key"),
    c.OP_EXTEND: ("extend", "QQI", "request_id token lease_ms", "key"),
    c.OP_CANCEL: ("cancel", "QQ", "request_id acquire_id", "key"),
    c.OP_PING: ("ping", "Q", "echo", ""),
}
_REPLIES = {
    "welcome": (c.REPLY_WELCOME, "BH32s32s", "role keepalive_s fingerprint proof", "leader"),
    "granted": (c.REPLY_GRANTED, "QQI", "request_id token waited_ms", ""),
    "timed_out": (c.REPLY_TIMED_OUT, "Q", "request_id", ""),
    "overloaded": (c.REPLY_OVERLOADED, "Q", "request_id", ""),
    "released": (c.REPLY_RELEASED, "Q", "request_id", ""),
    "not_held": (c.REPLY_NOT_HELD, "Q", "request_id", ""),
    "extended": (c.REPLY_EXTENDED, "QI", "request_id lease_ms", ""),
    "cancelled": (c.REPLY_CANCELLED, "Q", "request_id", ""),
    "holders": (c.REPLY_HOLDERS, "QIII", "request_id holders waiters paused_ms", "oldest"),
    "dropped": (c.REPLY_DROPPED, "QB", "token reason", ""),
    "leader": (c.REPLY_LEADER, "", "", "leader"),
    "error": (c.REPLY_ERROR, "QB", "request_id code", "text"),
    "ping": (c.REPLY_PING, "Q", "echo", ""),
}


def encode_reply(name: str, fields: Mapping[str, Any]) -> bytes:
    """Return a server's frame, including its header."""
    op, fixed, names, tail = _REPLIES[name]
    body = struct.pack(">" + fixed, *(fields[field] for field in names.split()))
    if tail:
        body += fields[tail]
    return HEADER.pack(op, len(body)) + body


def decode_request(frame: bytes) -> tuple[str, dict[str, Any]]:
    """Return the name and the fields of a client's frame."""
    op, length = HEADER.unpack_from(frame)
    name, fixed, names, tail = _REQUESTS[op]
    body = frame[HEADER.size :]
    low, high = c.CLIENT_BODY_BYTES[op]
    assert low <= length == len(body) <= high, frame
    fields = dict(zip(names.split(), struct.unpack_from(">" + fixed, body), strict=True))
    if tail:
        rest = body[struct.calcsize(">" + fixed) :]
        fields[tail] = _decode_keys(rest) if tail == "keys" else rest
    return name, fields


def _decode_keys(tail: bytes) -> list[bytes]:
    keys, at = [], 1
    for _ in range(tail[0]):
        end = at + 1 + tail[at]
        keys.append(tail[at + 1 : end])
        at = end
    assert at == len(tail), tail
    return keys
