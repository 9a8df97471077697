"""Encodes and decodes frames, based solely on the spec model.

This codec shares no code with the server or the clients, so tests can use it to check both. It does
no I/O and is thread-safe. Integer fields are represented as `int`, `keys` fields as `list[bytes]`,
and all other fields as `bytes`. `encode_holders` and `decode_holders` convert a list of holders.
"""

import hashlib
import hmac
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ticketing_spec.model import HEADER_BYTES, HOLDER_FIELDS, HOLDER_FIXED_BYTES, Field, Frame, Spec

type Value = int | bytes | list[bytes]
type Fields = Mapping[str, Value | Sequence[bytes]]

LAYERS = ("stream", "frame", "body", "request", "state")


class Holder(NamedTuple):
    """An entry in the list of a `holders` frame."""

    token: int
    limit: int
    remaining_ms: int
    label: bytes


class Malformed(ValueError):
    """Raised if bytes or field values violate the protocol.

    `field` is the name of the invalid field, or "". `layer` is the stage at which a receiver
    detects the error:

    stream: the input is truncated or has trailing bytes
    frame: the op or the length is invalid, which the receiver detects before it reads the body
    body: a field is invalid, so the connection is closed
    request: a field is invalid, but the connection stays open and the reply is the error `refusal`
    state: the frame is valid, but the sender isn't allowed to send it at this point
    """

    def __init__(self, layer: str, why: str, field: str = "", refusal: str | None = None) -> None:
        super().__init__(f"{layer}: {why}")
        self.layer = layer
        self.why = why
        self.field = field
        self.refusal = refusal


def encode(spec: Spec, direction: str, name: str, fields: Fields) -> bytes:
    """Encode a frame, including its header.

    Raise Malformed if a value is invalid, TypeError if it has the wrong type, or KeyError if a
    field is unknown or missing.
    """
    frame = spec.frame(direction, name)
    body = _encode_fields(spec, frame, fields)
    assert frame.op is not None
    return bytes([frame.op]) + len(body).to_bytes(2, "big") + body


def encode_preamble(spec: Spec, name: str, fields: Fields) -> bytes:
    """Encode a preamble, such as the greeting. Preambles have fields but no header."""
    return _encode_fields(spec, spec.preamble(name), fields)


def decode(spec: Spec, direction: str, frame_bytes: bytes) -> tuple[str, dict[str, Value]]:
    """Decode a frame, and return its name and fields.

    `direction` is the sender: "client" or "server". Raise Malformed if the frame is invalid, is
    incomplete or has trailing bytes.
    """
    frame, length = decode_header(spec, direction, frame_bytes)
    body = frame_bytes[HEADER_BYTES:]
    if len(body) < length:
        raise Malformed("stream", f"the body has {len(body)} of {length} bytes")
    if len(body) > length:
        raise Malformed("stream", f"{len(body) - length} bytes after the frame's end")
    return frame.name, _decode_fields(spec, frame, body)


def decode_header(spec: Spec, direction: str, data: bytes) -> tuple[Frame, int]:
    """Decode a header, and return the frame definition and body length.

    Raise Malformed if the header is invalid or incomplete.
    """
    if not data:
        raise Malformed("stream", "no bytes")
    frame = next((f for f in spec.frames_of(direction) if f.op == data[0]), None)
    if frame is None:
        raise Malformed("frame", f"op 0x{data[0]:02x} is not one that a {direction} sends", "op")
    if len(data) < HEADER_BYTES:
        raise Malformed("stream", f"the header has {len(data)} of {HEADER_BYTES} bytes")
    length = int.from_bytes(data[1:HEADER_BYTES], "big")
    low, high = frame.body_bytes
    if not low <= length <= high:
        raise Malformed(
            "frame", f"length {length} of {frame.name} is not {low} to {high}", "length"
        )
    return frame, length


def decode_preamble(spec: Spec, name: str, data: bytes) -> dict[str, Value]:
    """Decode a preamble, and return its fields.

    Raise Malformed if the preamble is invalid.
    """
    preamble = spec.preamble(name)
    size = preamble.fixed_bytes
    if len(data) != size:
        raise Malformed("stream", f"{name} has {len(data)} bytes, not {size}")
    return _decode_fields(spec, preamble, data)


def split(spec: Spec, direction: str, data: bytes) -> tuple[list[bytes], bytes]:
    """Split a stream, and return the complete frames and any leftover bytes.

    The stream must not contain a preamble. Raise Malformed if a header is invalid.
    """
    frames = []
    while len(data) >= HEADER_BYTES:
        _, length = decode_header(spec, direction, data)
        if len(data) < HEADER_BYTES + length:
            break
        frames.append(data[: HEADER_BYTES + length])
        data = data[HEADER_BYTES + length :]
    return frames, data


def encode_holders(holders: Iterable[Holder]) -> bytes:
    """Return the bytes of a list of holders, without checking that they are valid."""
    out = b""
    for token, limit, remaining_ms, label in holders:
        numbers = (token, limit, remaining_ms, len(label))
        for value, (_, size) in zip(numbers, HOLDER_FIELDS, strict=True):
            out += value.to_bytes(size, "big")
        out += label
    return out


def decode_holders(spec: Spec, data: bytes) -> list[Holder]:
    """Return the entries of a list of holders. Raise Malformed if the list is invalid."""
    field = spec.frame("server", "holders").fields[-1]
    holders: list[Holder] = []
    while data:
        name = f"holder {len(holders) + 1}"
        if len(data) < HOLDER_FIXED_BYTES:
            raise _bad(field, f"{name} runs past the body")
        numbers = []
        for _, size in HOLDER_FIELDS:
            numbers.append(int.from_bytes(data[:size], "big"))
            data = data[size:]
        token, limit, remaining_ms, length = numbers
        label, data = data[:length], data[length:]
        if len(label) < length:
            raise _bad(field, f"the label of {name} runs past the body")
        if limit == 0:
            raise _bad(field, f"{name} has a limit of 0")
        if length > spec.constant("label_bytes_max"):
            raise _bad(field, f"the label of {name} has {length} bytes")
        if not _is_plain_utf8(label):
            raise _bad(field, f"the label of {name} is not UTF-8 without control characters")
        holders.append(Holder(token, limit, remaining_ms, label))
    if len(holders) > field.max:
        raise _bad(field, f"{field.name} has {len(holders)} holders, not 0 to {field.max}")
    return holders


def _encode_fields(spec: Spec, frame: Frame, fields: Fields) -> bytes:
    unknown = set(fields) - {f.name for f in frame.fields}
    if unknown:
        raise KeyError(f"{frame.name} has no field {', '.join(sorted(unknown))}")
    out = b""
    for field in frame.fields:
        if field.const is not None and field.name not in fields:
            out += field.const
            continue
        if field.name not in fields:
            raise KeyError(f"{frame.name} lacks its field {field.name}")
        out += _encode_value(spec, frame, field, fields[field.name])
    _check_label(frame, fields)
    return out


def _encode_value(spec: Spec, frame: Frame, field: Field, value: Value | Sequence[bytes]) -> bytes:
    if field.is_integer:
        if not isinstance(value, int) or isinstance(value, bool):
            raise TypeError(f"{frame.name}.{field.name} must be an int, not {value!r}")
        check_value(spec, field, value)
        assert field.size is not None
        return value.to_bytes(field.size, "big")
    if field.type == "keys":
        if isinstance(value, int | bytes):
            raise TypeError(f"{frame.name}.{field.name} must be a list of bytes, not {value!r}")
        keys = list(value)
        _check_keys(field, frame, keys)
        return bytes([len(keys)]) + b"".join(bytes([len(k)]) + k for k in keys)
    if not isinstance(value, bytes):
        raise TypeError(f"{frame.name}.{field.name} must be bytes, not {value!r}")
    check_value(spec, field, value)
    if field.type == "text" and not _is_printable(value, lowest=0x20):
        raise Malformed("body", f"{field.name} has bytes other than printable ASCII", field.name)
    return value


def _decode_fields(spec: Spec, frame: Frame, body: bytes) -> dict[str, Value]:
    values: dict[str, Value] = {}
    for offset, field in frame.offsets():
        data = body[offset:] if field.is_tail else body[offset : offset + (field.size or 0)]
        if field.type == "keys":
            values[field.name] = _decode_keys(field, frame, data)
            continue
        value: int | bytes = int.from_bytes(data, "big") if field.is_integer else data
        check_value(spec, field, value)
        values[field.name] = value
    _check_label(frame, values)
    return values


def _check_label(frame: Frame, fields: Fields) -> None:
    """Check the characters of a hello's label, which depend on the hello's version."""
    field = frame.tail
    if field is None or field.type != "label":
        return
    label, version = fields[field.name], fields["version"]
    assert isinstance(label, bytes)
    assert isinstance(version, int)
    if field.utf8_since is not None and version >= field.utf8_since:
        if not _is_plain_utf8(label):
            raise _bad(field, f"{field.name} is not UTF-8 without control characters")
    elif not _is_printable(label, lowest=0x21):
        raise _bad(field, f"{field.name} has bytes other than printable ASCII without space")


def check_value(spec: Spec, field: Field, value: int | bytes) -> None:
    """Raise Malformed if `value` is invalid for `field`."""
    if isinstance(value, int):
        if not field.min <= value <= field.max:
            raise _bad(field, f"{field.name} {value} is not {field.min} to {field.max}")
        if field.enum is not None and spec.enum(field.enum).name_of(value) is None:
            raise _bad(field, f"{field.name} {value} is not a known {field.enum}")
        return
    if field.type == "holders":
        decode_holders(spec, value)
        return
    if not field.min <= len(value) <= field.max:
        raise _bad(field, f"{field.name} has {len(value)} bytes, not {field.min} to {field.max}")
    if field.const is not None and value != field.const:
        raise _bad(field, f"{field.name} is not {field.const!r}")
    _check_forbidden(field, value)


def _bad(field: Field, why: str) -> Malformed:
    return Malformed("request" if field.refusal else "body", why, field.name, field.refusal)


def _check_forbidden(field: Field, key: bytes) -> None:
    for byte in field.forbidden:
        if byte in key:
            raise _bad(field, f"{field.name} has a byte 0x{byte:02x}")


def _is_printable(data: bytes, lowest: int) -> bool:
    return all(lowest <= byte <= 0x7E for byte in data)


def _is_plain_utf8(data: bytes) -> bool:
    try:
        return not any(c < " " or "\x7f" <= c <= "\x9f" for c in data.decode())
    except UnicodeDecodeError:
        return False


def _decode_keys(field: Field, frame: Frame, data: bytes) -> list[bytes]:
    count = data[0]
    keys: list[bytes] = []
    offset = 1
    while len(keys) < count:
        number = len(keys) + 1
        if offset >= len(data):
            raise Malformed("body", f"key {number} of {count} is not in the body", field.name)
        end = offset + 1 + data[offset]
        if end > len(data):
            raise Malformed("body", f"key {number} of {count} runs past the body", field.name)
        keys.append(data[offset + 1 : end])
        offset = end
    if offset != len(data):
        why = f"{field.name} leaves {len(data) - offset} bytes of the body"
        raise Malformed("body", why, field.name)
    _check_keys(field, frame, keys)
    return keys


def _check_keys(field: Field, frame: Frame, keys: list[bytes]) -> None:
    if not field.min <= len(keys) <= field.max:
        raise _bad(field, f"{field.name} has {len(keys)} keys, not {field.min} to {field.max}")
    low, high = frame.key_bytes
    for number, key in enumerate(keys, 1):
        if not low <= len(key) <= high:
            raise _bad(field, f"key {number} has {len(key)} bytes, not {low} to {high}")
        if number > 1 and key <= keys[number - 2]:
            raise _bad(field, f"key {number} is not above the one before it")
        _check_forbidden(field, key)


def mac(spec: Spec, secret: bytes, greeting: bytes, hello: Fields) -> bytes:
    """Compute the client's MAC over the greeting and the rest of the hello frame.

    Version 3 has no hello frame. For that version, pass only the server's `fingerprint` in `hello`;
    the result is the client's response to the greeting.
    """
    inputs = {"greeting": greeting}
    preamble = spec.preamble("greeting")
    for offset, field in preamble.offsets():
        inputs[f"greeting.{field.name}"] = greeting[offset : offset + (field.size or 0)]
    if any(f.name == "hello" for f in spec.frames):
        inputs |= _parts(spec, spec.frame("client", "hello"), hello)
    else:
        inputs |= {name: value for name, value in hello.items() if isinstance(value, bytes)}
    return digest(spec, "client_mac", inputs, secret)


def proof(
    spec: Spec, secret: bytes, greeting: bytes, client_nonce: bytes, welcome: Fields
) -> bytes:
    """Compute the server's proof for a welcome frame.

    The proof covers the greeting, the client nonce and the frame's other fields.
    """
    inputs = {"greeting": greeting, "hello.client_nonce": client_nonce}
    inputs |= _parts(spec, spec.frame("server", "welcome"), welcome)
    return digest(spec, "proof", inputs, secret)


def client_nonce(spec: Spec, seed: bytes, connection: int) -> bytes:
    """Return the client nonce for the given connection number. `seed` is 16 random bytes."""
    inputs = {"seed": seed, "connection": connection.to_bytes(8, "big")}
    return digest(spec, "client_nonce", inputs)


def fingerprint(spec: Spec, cluster_id: bytes | None) -> bytes:
    """Return a cluster's fingerprint.

    If `cluster_id` is None, return the fingerprint that standalone servers use.
    """
    names = {d.name for d in spec.digests}
    if cluster_id is not None:
        name = "fingerprint" if "fingerprint" in names else "fingerprint_cluster"
        return digest(spec, name, {"cluster_id": cluster_id})
    if "fingerprint_standalone" in names:
        return digest(spec, "fingerprint_standalone", {})
    return bytes(32)


def digest(spec: Spec, name: str, inputs: Mapping[str, bytes], secret: bytes = b"") -> bytes:
    """Compute a hash defined in the spec. `inputs` maps each input name to its value."""
    what = spec.digest_of(name)
    data = b""
    for part in what.parts:
        label, _, detail = part.partition(":")
        data += spec.context(detail) if label == "context" else inputs[label]
    if what.keyed:
        return hmac.new(secret, data, hashlib.sha256).digest()[: what.size]
    return hashlib.sha256(data).digest()[: what.size]


def _parts(spec: Spec, frame: Frame, fields: Fields) -> dict[str, bytes]:
    return {
        f"{frame.name}.{f.name}": _encode_value(spec, frame, f, fields[f.name])
        for f in frame.fields
        if f.name in fields and f.name not in ("mac", "proof")
    }
