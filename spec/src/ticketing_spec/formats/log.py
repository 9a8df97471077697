"""Encodes and decodes the segments of a log.

A segment's value has `log_id`, `segment`, `segment_bytes`, `is_closed` and `groups`. A group has
`records`, and the fields of its header that don't follow from the rest.
"""

from collections.abc import Mapping
from typing import Any
from zlib import crc32

from ticketing_spec.codec import Malformed
from ticketing_spec.formats.codec import Reader, Values, encode
from ticketing_spec.formats.model import Formats

_OF_SEGMENT = ("log_id", "segment", "segment_bytes")
_OF_GROUP = ("group", "last_index", "previous_end", "chain")


def encode_records(formats: Formats, group: Mapping[str, Any]) -> bytes:
    """Return a group's records, each followed by its chain."""
    out, chain = b"", group["chain"]
    for record in group["records"]:
        data = encode(formats, "record", record)
        chain = crc32(data, chain)
        out += data + chain.to_bytes(4, "big")
    return out


def encode_segment(formats: Formats, segment: Mapping[str, Any]) -> bytes:
    """Return the contents of a segment's file."""
    sector, out = formats.number("sector_bytes"), b""
    for group in segment["groups"]:
        records = encode_records(formats, group)
        header = {**segment, **group, "offset": len(out), "length": len(records)}
        out += encode(formats, "group_header", header) + records
        out += bytes(-len(out) % sector)
    closing = encode(formats, "closing", segment) if segment["is_closed"] else b""
    return out.ljust(segment["segment_bytes"] - sector, b"\0") + closing.ljust(sector, b"\0")


def decode_segment(formats: Formats, data: bytes) -> Values:
    """Return everything in a segment.

    Raise Malformed if any byte is wrong, even if an interrupted write could explain it. Only the
    padding between two of the segment's groups may hold anything.
    """
    sector, magic = formats.number("sector_bytes"), formats.data("group_magic")
    reader = Reader(formats, data)
    segment: Values = {"is_closed": any(data[-sector:]), "groups": []}
    follows, end, cleaned = None, 0, bytearray(data)
    while follows is None or data.startswith(magic, reader.at):
        cleaned[end : reader.at] = bytes(reader.at - end)
        header = reader.layout("group_header")
        if follows not in (None, (header["group"], header["previous_end"], header["chain"])):
            raise Malformed("body", f"group {header['group']} doesn't continue the previous one")
        end, records, chain = reader.at + header["length"], [], header["chain"]
        while reader.at < end:
            records.append(reader.layout("record"))
            chain = int.from_bytes(reader.take(4, "chain"), "big")
        segment |= {name: header[name] for name in _OF_SEGMENT}
        segment["groups"].append({name: header[name] for name in _OF_GROUP} | {"records": records})
        follows = (header["group"] + 1, end, chain)
        reader.take(-end % sector, "padding")
    # This one comparison checks the chains, offsets, final zeros, size and closing marker.
    if encode_segment(formats, segment) != cleaned:
        raise Malformed("body", f"segment {segment['segment']} is damaged")
    return segment
