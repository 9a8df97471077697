"""Encodes and decodes the layouts of formats.toml, without any of the server's code.

A layout's value is a dict of its fields. It leaves out what the encoder can work out: magics,
lengths, counts and CRCs. An enum's value is its name.
"""

import hmac
import struct
from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from zlib import crc32

from ticketing_spec.codec import Malformed
from ticketing_spec.formats.model import NUMBERS, REST, Field, Formats

type Values = dict[str, Any]
VERSION = "table_version"
"""The field that decides which of the later fields exist."""


def encode(formats: Formats, layout: str, values: Mapping[str, Any], version: int = 1) -> bytes:
    """Return the bytes of a layout. `version` is the table version of the enclosing image."""
    version = values.get(VERSION, version)
    fields = [it for it in formats.layouts[layout] if it.since <= version]
    known, parts = dict(values), {}
    # A length or count comes before the field that it measures, so the last field is encoded first.
    for field in reversed(fields):
        if field.type == "crc" or (field.optional and field.name not in known):
            continue
        value = formats.data(field.const) if field.const else known[field.name]
        one = _chosen(formats, layout, field, known)
        items = value if field.count else [value]
        parts[field.name] = b"".join(_encode_one(formats, one, it, version) for it in items)
        if field.count:
            known[field.count] = len(items)
        if isinstance(field.size, str):
            known[field.size] = len(parts[field.name])
    out = b""
    for field in fields:
        out += crc32(out).to_bytes(4, "big") if field.type == "crc" else parts.get(field.name, b"")
    return out


def _encode_one(formats: Formats, field: Field, value: Any, version: int) -> bytes:
    if field.enum:
        value = {it.name: it.value for it in formats.enums[field.enum]}[value]
    if field.type in NUMBERS:
        return struct.pack(">" + NUMBERS[field.type], value)
    if field.type == "bytes":
        if isinstance(field.size, int) and len(value) != field.size:
            raise Malformed("body", f"{field.name} must have {field.size} bytes (got {len(value)})")
        return bytes(value)
    if field.type == "string":
        return bytes([len(value), *value])
    if field.type == "keys":
        return bytes([len(value)]) + b"".join(bytes([len(key), *key]) for key in value)
    return encode(formats, field.type, value, version)


def _chosen(formats: Formats, layout: str, field: Field, values: Values) -> Field:
    """Return a field with the type that it has here, which for a choice depends on `values`."""
    if not field.by:
        return field
    (enum,) = (it.enum for it in formats.layouts[layout] if it.name == field.by)
    layouts = {it.name: it.layout for it in formats.enums[enum]}
    return replace(field, type=layouts[values[field.by]])


def decode(formats: Formats, layout: str, data: bytes) -> Values:
    """Return the fields of a layout. Raise Malformed unless `data` is exactly one valid layout."""
    values: Values = Reader(formats, data).one(Field(layout, layout), len(data))
    return values


class Reader:
    """Reads layouts from the start of `data`. `at` is the offset of the next byte."""

    def __init__(self, formats: Formats, data: bytes, version: int = 1) -> None:
        self._formats = formats
        self._data = data
        self._version = version
        self.at = 0

    @property
    def left(self) -> int:
        return len(self._data) - self.at

    def take(self, size: int, name: str) -> bytes:
        if size > self.left:
            raise Malformed("stream", f"{name} has {self.left} of {size} bytes", name)
        self.at += size
        return self._data[self.at - size : self.at]

    def layout(self, name: str) -> Values:
        begin, fields = self.at, self._formats.layouts[name]
        values: Values = {}
        for field in fields:
            if field.optional and not self.left:
                break
            if field.since > self._version:
                continue
            if field.type == "crc":
                if crc32(self._data[begin : self.at]) != int.from_bytes(self.take(4, "crc"), "big"):
                    raise Malformed("body", f"the CRC of {name} is wrong", field.name)
            elif field.const:
                magic = self._formats.data(field.const)
                if self.take(len(magic), field.name) != magic:
                    raise Malformed("body", f"{name} doesn't begin with {magic!r}", field.name)
            else:
                values[field.name] = self._field(
                    _chosen(self._formats, name, field, values), values
                )
            if field.name == VERSION:
                self._version = values[VERSION]
        measures = {measure for it in fields for measure in (it.size, it.count)}
        return {name: value for name, value in values.items() if name not in measures}

    def _field(self, field: Field, earlier: Values) -> Any:
        size = field.size
        if isinstance(size, str):
            size = self.left if size == REST else int(earlier[size])
        if not field.count:
            return self.one(field, size)
        if field.count != REST:
            return [self.one(field, size) for _ in range(earlier[field.count])]
        items, least = [], self._formats.head(field.type).size
        while self.left >= least:
            items.append(self.one(field, size))
        return items

    def one(self, field: Field, size: int | None = None) -> Any:
        """Read one value of a field's type, which must fill `size` bytes if that is given."""
        if field.type in NUMBERS:
            code = ">" + NUMBERS[field.type]
            (number,) = struct.unpack(code, self.take(struct.calcsize(code), field.name))
            return self._named(field, number) if field.enum else number
        if field.type == "string":
            return self._string(field.name)
        if field.type == "keys":
            return [self._string(field.name) for _ in range(self.take(1, field.name)[0])]
        if size is None:
            return self.layout(field.type)
        data = self.take(size, field.name)
        if field.type == "bytes":
            return data
        inner = Reader(self._formats, data, self._version)
        values = inner.layout(field.type)
        if inner.left:
            raise Malformed("stream", f"{inner.left} bytes after {field.type}", field.name)
        return values

    def _string(self, name: str) -> bytes:
        return self.take(self.take(1, name)[0], name)

    def _named(self, field: Field, number: int) -> str:
        for it in self._formats.enums[field.enum]:
            if it.value == number:
                return it.name
        raise Malformed("body", f"{field.name} {number} is not a known {field.enum}", field.name)


def encode_frame(formats: Formats, message: Mapping[str, Any]) -> bytes:
    """Return a peer frame, with its header."""
    data = encode(formats, "message", message)
    return encode(formats, "frame_header", {"length": len(data), "crc": crc32(data)}) + data


def decode_frame(formats: Formats, data: bytes) -> Values:
    """Return the message in a peer frame. Raise Malformed unless `data` is exactly one frame."""
    reader = Reader(formats, data)
    header = reader.layout("frame_header")
    message = data[reader.at :]
    if header != {"length": len(message), "crc": crc32(message)}:
        raise Malformed("frame", "the length or the CRC of a frame is wrong")
    return decode(formats, "message", message)


def mac(formats: Formats, secret: bytes, sender: str, hellos: bytes, card: bytes) -> bytes:
    """Return the mac of a proof. `sender` is "dialer" or "listener"."""
    return hmac.digest(secret, formats.data(f"{sender}_context") + hellos + card, "sha256")
