"""Parses and formats adapter protocol values (see ADAPTER.md)."""

import re
from collections.abc import Mapping

LINE_BYTES_MAX = 16_384
INTEGER_MIN = -(2**63)
INTEGER_MAX = 2**64 - 1
# The minimum length at which a string of identical bytes is run-length encoded.
RUN_BYTES_MIN = 24

type Item = int | bytes | str
type Value = Item | list[Item]

_NAME = re.compile(r"[a-z][a-z0-9_]*")
_INTEGER = re.compile(r"-?(0|[1-9][0-9]*)")
_HEX = re.compile(r"([0-9a-f]{2})*")
_RUN = re.compile(r"([0-9a-f]{2})\*(0|[1-9][0-9]*)")
_WORD = re.compile(r"[!-+\--~]+")


class BadLine(ValueError):
    """An adapter protocol line or value is invalid. The message says why."""


def format_item(item: Item) -> str:
    """Format a single integer, byte string or word.

    Raises BadLine if the item can't be represented.
    """
    if isinstance(item, bool):
        return "1" if item else "0"
    if isinstance(item, int):
        if not INTEGER_MIN <= item <= INTEGER_MAX:
            raise BadLine(f"integer {item} is out of range: {INTEGER_MIN} to {INTEGER_MAX}")
        return str(item)
    if isinstance(item, bytes):
        if len(item) >= RUN_BYTES_MIN and item.count(item[0]) == len(item):
            return f"r:{item[0]:02x}*{len(item)}"
        return "x:" + item.hex()
    if not _WORD.fullmatch(item) or item.startswith(("x:", "r:")):
        raise BadLine(
            f"{item!r} is not a word: use printable ASCII without spaces or commas, and don't"
            " begin with x: or r:"
        )
    return item


def format_value(value: Value) -> str:
    """Format a value. List items are comma-separated, and an empty list becomes ""."""
    if isinstance(value, list):
        return ",".join(format_item(item) for item in value)
    return format_item(value)


def parse_item(text: str) -> Item:
    """Parse a single value: an integer, a word, hex bytes or run-length encoded bytes.

    Raises BadLine if the text is invalid.
    """
    if text.startswith("x:"):
        if not _HEX.fullmatch(text, 2):
            raise BadLine(f"{text!r}: x: must be followed by pairs of lower-case hex digits")
        return bytes.fromhex(text[2:])
    if text.startswith("r:"):
        run = _RUN.fullmatch(text, 2)
        if run is None:
            raise BadLine(f"{text!r}: a run must be r:<two hex digits>*<count>")
        return bytes.fromhex(run[1]) * int(run[2])
    if _INTEGER.fullmatch(text):
        number = int(text)
        if text == "-0" or not INTEGER_MIN <= number <= INTEGER_MAX:
            raise BadLine(f"integer {text} is out of range: {INTEGER_MIN} to {INTEGER_MAX}")
        return number
    if not _WORD.fullmatch(text):
        raise BadLine(f"{text!r} is not an integer, bytes, a run or a word")
    return text


def parse_value(text: str) -> Value:
    """Parse a value. Empty or comma-separated text is parsed as a list."""
    if text == "":
        return []
    if "," in text:
        return [parse_item(part) for part in text.split(",")]
    return parse_item(text)


def as_list(value: Value) -> list[Item]:
    """Return a parsed value as a list, wrapping it if it is a single item."""
    return value if isinstance(value, list) else [value]


def format_line(number: int, word: str, fields: Mapping[str, Value]) -> bytes:
    """Format a request or response line, including the trailing newline.

    Raises BadLine if a name or value is invalid, or if the line is too long.
    """
    parts = [str(number), word]
    for name, value in fields.items():
        if not _NAME.fullmatch(name):
            raise BadLine(f"{name!r} is not a field name")
        parts.append(f"{name}={format_value(value)}")
    line = " ".join(parts).encode("ascii") + b"\n"
    if len(line) > LINE_BYTES_MAX:
        raise BadLine(f"the line has {len(line)} bytes, at most {LINE_BYTES_MAX} are allowed")
    return line


def parse_line(line: bytes) -> tuple[int, str, dict[str, Value]]:
    """Parse a line into its number, its verb or status, and its fields.

    Raises BadLine if the line is invalid.
    """
    if len(line) > LINE_BYTES_MAX:
        raise BadLine(f"a line of more than {LINE_BYTES_MAX} bytes")
    if not line.endswith(b"\n"):
        raise BadLine(f"the line does not end with LF: {line[-40:]!r}")
    try:
        text = line[:-1].decode("ascii")
    except UnicodeDecodeError:
        raise BadLine(f"the line is not ASCII: {line[:80]!r}") from None
    number, *rest = text.split(" ")
    if not re.fullmatch(r"[1-9][0-9]*", number) or not rest or not _NAME.fullmatch(rest[0]):
        raise BadLine(f"a line must begin with a number and a word (got {text[:80]!r})")
    fields: dict[str, Value] = {}
    for part in rest[1:]:
        name, equals, value = part.partition("=")
        if not equals or not _NAME.fullmatch(name):
            raise BadLine(f"{part[:80]!r} is no name=value")
        if name in fields:
            raise BadLine(f"{name} is given twice")
        fields[name] = parse_value(value)
    return int(number), rest[0], fields
