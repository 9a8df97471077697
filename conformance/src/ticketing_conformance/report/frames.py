"""Shows recorded bytes as HTML, split into their frames and fields."""

from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from itertools import zip_longest

from ticketing_spec.codec import Malformed

from ticketing_conformance.report.markup import cell, table
from ticketing_conformance.results import StreamText
from ticketing_conformance.streams import HEADER_BYTES, cut, read_piece, the_spec

_FIELD_BYTES_MAX = 64
_COLUMNS = ("offset", "bytes", "read as", "expected bytes", "expected")


@dataclass(frozen=True)
class _Field:
    offset: int
    name: str
    raw: bytes
    value: object


def _read(direction: str, number: int, piece: bytes) -> tuple[str, list[_Field]]:
    """Return a frame's name and the fields of its body, or raise Malformed."""
    name, values = read_piece(direction, number, piece)
    frame = the_spec().preamble(name) if name == "greeting" else the_spec().frame(direction, name)
    start = 0 if name == "greeting" else HEADER_BYTES
    fields = []
    for offset, known in frame.offsets():
        raw = piece[start + offset :][: known.size]
        fields.append(_Field(start + offset, known.name, raw, values[known.name]))
    return name, fields


def stream_table(stream: StreamText) -> str:
    """Return a stream's frames as an HTML table.

    If the expected frames are known, the table shows them next to the actual frames.
    """
    direction = "client" if stream.direction == "up" else "server"
    got = annotate(direction, bytes.fromhex(stream.hex))
    if stream.expected_hex is None:
        return table(_COLUMNS[:3], [_cells(row) for row in got], "stream")
    expected = annotate(direction, bytes.fromhex(stream.expected_hex))
    rows = []
    for ours, theirs in zip_longest(got, expected, fillvalue=["", "", "nothing"]):
        kind = "" if ours[1] == theirs[1] else "differs"
        rows.append(_cells([*ours, theirs[1], theirs[2]], kind))
    return table(_COLUMNS, rows, "stream")


def _cells(row: Sequence[str], kind: str = "") -> list[str]:
    return [cell(html, kind, label=label) for html, label in zip(row, _COLUMNS, strict=False)]


def annotate(direction: str, data: bytes) -> list[list[str]]:
    """Return the offset, raw bytes and description of each frame in a stream, as HTML."""
    rows: list[list[str]] = []
    offset = 0
    pieces, rest = cut(direction, data)
    for number, piece in enumerate(pieces):
        rows.append([str(offset), _hex(piece), _reading(direction, number, piece)])
        offset += len(piece)
    if rest:
        rows.append([str(offset), _hex(rest), "half a frame"])
    return rows


def _hex(data: bytes) -> str:
    return f"<code>{data.hex(' ')}</code>"


def _reading(direction: str, number: int, piece: bytes) -> str:
    try:
        name, fields = _read(direction, number, piece)
    except Malformed as error:
        return f"malformed: {escape(str(error))}"
    lines = [f"<b>{escape(name)}</b>"]
    for field in fields:
        is_long = isinstance(field.value, bytes) and len(field.raw) > _FIELD_BYTES_MAX
        shown = f"{len(field.raw)} bytes" if is_long else _value(field.value)
        raw = field.raw.hex()[:64]
        lines.append(f"{field.offset}: <code>{raw}</code> {field.name} {escape(shown)}")
    return "<br>".join(lines)


def field_diagram(streams: Sequence[bytes], golden: Sequence[bytes]) -> str:
    """Return a row of labelled bytes for each frame that a client sent on its connections.

    Fields that differ from those in `golden` are marked.
    """
    rows = []
    absent: tuple[str, list[_Field]] = ("", [])
    pairs = list(zip_longest(streams, golden, fillvalue=b""))
    for connection, (sent, expected) in enumerate(pairs, 1):
        if len(pairs) > 1:
            rows.append([f'<th colspan="2">connection {connection}</th>'])
        for ours, theirs in zip_longest(_frames(sent), _frames(expected), fillvalue=absent):
            boxes = "".join(_box(field, differs=field not in theirs[1]) for field in ours[1])
            html = f'<div class="fields">{boxes}</div>' if boxes else "not sent"
            rows.append([cell(f"<b>{escape(ours[0] or theirs[0])}</b>"), cell(html)])
    return table([], rows, "diagram")


def _frames(data: bytes) -> list[tuple[str, list[_Field]]]:
    """Split a client's stream into named frames. Every byte belongs to one field."""
    frames = []
    pieces, rest = cut("client", data)
    for number, piece in enumerate(pieces):
        try:
            name, body = _read("client", number, piece)
        except Malformed as error:
            name, body = "malformed", [_Field(HEADER_BYTES, str(error), piece[HEADER_BYTES:], None)]
        length = _Field(1, "length", piece[1:HEADER_BYTES], len(piece) - HEADER_BYTES)
        frames.append((name, [_Field(0, "op", piece[:1], piece[:1]), length, *body]))
    if rest:
        frames.append(("half a frame", [_Field(0, "", rest, None)]))
    return frames


def _box(field: _Field, *, differs: bool) -> str:
    raw = field.raw[:_FIELD_BYTES_MAX].hex(" ") + " …" * (len(field.raw) > _FIELD_BYTES_MAX)
    kind = ' class="differs"' if differs else ""
    label = escape(f"{field.name} {_value(field.value)}".strip())
    return f"<div{kind}><code>{raw}</code><small>{label}</small></div>"


def _value(value: object) -> str:
    """Return a number or a short text as a person would write it, and "" for other bytes."""
    if isinstance(value, int):
        return str(value)
    if isinstance(value, list):
        return f"({len(value)})"
    if isinstance(value, bytes) and len(value) <= _FIELD_BYTES_MAX and value.isascii():
        return f'"{value.decode()}"' if value.decode().isprintable() else ""
    return ""
