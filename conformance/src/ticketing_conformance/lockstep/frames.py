"""The spec's codec with a cache, because most traces have the same frames."""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from ticketing_spec import codec

from ticketing_conformance.streams import the_spec

_CACHED_FRAMES = 50_000


class Frame(NamedTuple):
    """A decoded frame."""

    name: str
    fields: Mapping[str, Any]


def value_of(enum: str, name: str) -> int:
    """Return the byte for a role, a reason or an error code."""
    return next(it.value for it in the_spec().enum(enum).values if it.name == name)


@lru_cache(_CACHED_FRAMES)
def reply(name: str, **fields: int | bytes) -> bytes:
    """Return a server's frame."""
    return codec.encode(the_spec(), "server", name, fields)


def error(code: str, request_id: int = 0) -> bytes:
    """Return an error frame. Without a request, it is about the whole connection."""
    return reply("error", request_id=request_id, code=value_of("error", code), text=b"")


@lru_cache(_CACHED_FRAMES)
def frames_in(data: bytes, sender: str = "client") -> tuple[Frame, ...]:
    """Return the frames in these bytes. Raise Malformed unless all are whole and valid."""
    whole, rest = codec.split(the_spec(), sender, data)
    if rest:
        raise codec.Malformed("stream", "the last frame is incomplete")
    return tuple(Frame(*codec.decode(the_spec(), sender, frame)) for frame in whole)
