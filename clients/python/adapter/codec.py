"""Encodes requests and decodes replies with the client's own code, under the spec's names.

Integer fields are `int`, `keys` is `list[bytes]`, and all other fields are `bytes`.
"""

import struct
from collections.abc import Callable, Mapping
from typing import Any

from ticketing._core.handshake import check_welcome_fields, describe_error
from ticketing._core.replies import drop_reason
from ticketing._wire import constants_gen as c
from ticketing._wire import frames, handshake
from ticketing._wire.frames import Malformed


class _AnyVersion(handshake.Greeting):
    """Makes the client choose the highest version on offer, even one that it doesn't speak."""

    @property
    def version(self) -> int:
        return self.max_version


def _hello_frame(
    version: int, client_id: int, connection: int, client_nonce: bytes, mac: bytes, label: bytes
) -> bytes:
    """Return the client's hello, with the given MAC in place of the one that it computed."""
    rest = (client_id, connection, client_nonce, label)
    frame = handshake.hello_frame(b"", _AnyVersion(b"", version, version, 0, 0), *rest)
    return frame.replace(handshake.client_mac(b"", b"", version, *rest), mac)


# The parameters of these functions have the names of the frames' fields.
_ENCODERS: dict[str, Callable[..., bytes]] = {
    "hello": _hello_frame,
    "acquire": frames.acquire_frame,
    "acquire_set": frames.acquire_set_frame,
    "acquire_limited": frames.acquire_limited_frame,
    "inspect": frames.inspect_frame,
    "release": frames.release_frame,
    "extend": frames.extend_frame,
    "cancel": frames.cancel_frame,
    "ping": frames.ping_frame,
}
_REPLY_NAMES = {
    c.REPLY_WELCOME: "welcome",
    c.REPLY_GRANTED: "granted",
    c.REPLY_TIMED_OUT: "timed_out",
    c.REPLY_OVERLOADED: "overloaded",
    c.REPLY_RELEASED: "released",
    c.REPLY_NOT_HELD: "not_held",
    c.REPLY_EXTENDED: "extended",
    c.REPLY_CANCELLED: "cancelled",
    c.REPLY_HOLDERS: "holders",
    c.REPLY_DROPPED: "dropped",
    c.REPLY_LEADER: "leader",
    c.REPLY_ERROR: "error",
    c.REPLY_PING: "ping",
}


def encode_request(name: str, fields: Mapping[str, Any]) -> bytes:
    """Return a client's frame, including its header."""
    return _ENCODERS[name](**fields)


def decode_greeting(wire: bytes) -> dict[str, Any]:
    """Return a greeting's fields. Raise Malformed if the client wouldn't accept it."""
    if len(wire) != c.GREETING_BYTES:
        raise Malformed("stream", "not one whole greeting")
    fields = handshake.parse_greeting(wire)._asdict()
    fields["nonce"] = fields.pop("raw")[-16:]
    return fields


def decode_reply(wire: bytes) -> tuple[str, dict[str, Any]]:
    """Return a server frame's name and fields. Raise Malformed if the client wouldn't accept it."""
    reader = frames.ReplyReader()
    replies = list(reader.feed(wire))
    if len(replies) != 1 or reader.buffered_bytes:
        raise Malformed("stream", "not one whole frame")
    [reply] = replies
    fields = {name: getattr(reply, name) for name in dir(reply) if not name.startswith("_")}
    name = _REPLY_NAMES[fields.pop("op")]
    # The reader leaves these steps to the core.
    if isinstance(reply, frames.WelcomeReply):
        check_welcome_fields(reply.role, reply.keepalive_s)
    elif isinstance(reply, frames.DroppedReply):
        drop_reason(reply.reason)
    elif isinstance(reply, frames.ErrorReply):
        describe_error(reply)
    elif isinstance(reply, frames.HoldersReply):
        fields["oldest"] = b"".join(map(_holder_bytes, frames.decode_holders(reply.oldest)))
    if name == "ping":
        fields["echo"] = fields.pop("request_id")
    return name, fields


def _holder_bytes(holder: frames.WireHolder) -> bytes:
    """Encode a decoded holder again, so that a value that was misread shows in the bytes."""
    *numbers, label = holder
    return struct.pack(">QHIB", *numbers, len(label.encode())) + label.encode()
