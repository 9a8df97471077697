"""Encodes version 3 requests and decodes the replies, with the spec's codec."""

from typing import Any

from ticketing_spec import load_spec
from ticketing_spec.codec import decode, encode

SPEC_V3 = load_spec("version3")
ENTROPY = bytes(range(32))


def request(name: str, **fields: Any) -> bytes:
    return encode(SPEC_V3, "client", name, fields)


def replies(data: bytes) -> list[tuple[str, dict[str, Any]]]:
    """Decode a session's output into frames."""
    found = []
    while data:
        end = 3 + int.from_bytes(data[1:3], "big")
        found.append(decode(SPEC_V3, "server", data[:end]))
        data = data[end:]
    return found
