"""Generates the constants as a Python module."""

from ticketing_spec.constants import constants
from ticketing_spec.model import Spec

_ERROR_ROW = '''

class ErrorRow(NamedTuple):
    """A row of the table of error codes."""

    name: str
    kind: str
    closes: bool
    """Whether the server closes the connection after the error."""
    retry: str
    """Where a client tries again automatically."""

'''


def emit(spec: Spec, header: str, *, with_digest: bool = True) -> str:
    lines = [
        f"# {header}",
        f'"""Numbers, names and texts of the Ticketing protocol, version {spec.version}."""',
        "",
    ]
    lines += ["from typing import Final, NamedTuple"]
    if with_digest:
        lines += ["", f'SPEC_DIGEST: Final = "{spec.digest}"']
    section = ""
    for item in constants(spec):
        if item.section != section:
            section = item.section
            lines += ["", f"# {section}."]
        kind = "bytes" if isinstance(item.value, bytes) else "int"
        lines.append(f"{item.name}: Final[{kind}] = {literal(item.value)}")
        lines.append(f'"""{item.about}"""')
    lines += _tables(spec)
    return "\n".join(lines) + "\n"


def literal(value: int | bytes) -> str:
    if isinstance(value, bytes):
        return (
            'b"'
            + "".join(
                chr(b) if 32 <= b < 127 and b not in (34, 92) else f"\\x{b:02x}" for b in value
            )
            + '"'
        )
    return f"{value:_}" if value >= 10_000 else str(value)


def _tables(spec: Spec) -> list[str]:
    lines = ["", "# Tables."]
    for direction in ("client", "server"):
        lines.append(f"{direction.upper()}_BODY_BYTES: Final[dict[int, tuple[int, int]]] = {{")
        for frame in spec.frames_of(direction):
            low, high = frame.body_bytes
            lines.append(f"    0x{frame.op:02X}: ({low}, {high}),  # {frame.op_char} {frame.name}")
        lines.append("}")
        lines.append(f'"""Lowest and highest body length of each op that a {direction} sends."""')
    lines.append(_ERROR_ROW)
    lines.append("ERRORS: Final[dict[int, ErrorRow]] = {")
    for error in spec.errors:
        row = f'ErrorRow("{error.name}", "{error.kind}", {error.closes}, "{error.retry}")'
        lines.append(f"    {error.code}: {row},")
    lines.append("}")
    lines.append('"""The meaning of each error code."""')
    return lines
