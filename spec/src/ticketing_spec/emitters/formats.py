"""Generates the servers' modules with the constants of the stored and peer formats."""

from ticketing_spec.emitters.python import literal
from ticketing_spec.formats.model import Formats


def python(formats: Formats, header: str) -> str:
    lines = [
        f"# {header}",
        '"""Numbers, names and layouts of the stored and peer formats. See spec/FORMATS.md."""',
        "",
        "from struct import Struct",
        "from typing import Final",
        "",
    ]
    for it in formats.constants.values():
        value = f'"{it.value}"' if isinstance(it.value, str) else literal(it.value)
        lines += [f"{it.name.upper()}: Final = {value}", f'"""{it.about}"""']
    for enum, values in formats.enums.items():
        lines.append("")
        lines += [f"{enum.upper()}_{it.name.upper()}: Final[int] = {it.value}" for it in values]
    lines += ["", 'CRC: Final = Struct(">I")', ""]
    lines.append("# The fixed fields at the start of each layout, without a CRC.")
    for layout in formats.layouts:
        if (head := formats.head(layout)).size:
            lines.append(f'{layout.upper()}_HEAD: Final = Struct("{head.format}")')
    return "\n".join(lines) + "\n"


def rust(formats: Formats, header: str) -> str:
    lines = [
        f"// {header}",
        "",
        "//! Numbers, names and sizes of the stored and peer formats. See spec/FORMATS.md.",
        "",
    ]
    for it in formats.constants.values():
        lines += [f"/// {it.about}", f"pub const {it.name.upper()}: {_typed(it.name, it.value)};"]
    for enum, values in formats.enums.items():
        lines.append("")
        lines += [f"pub const {enum.upper()}_{it.name.upper()}: u8 = {it.value};" for it in values]
    lines += ["", "// The size of the fixed fields at the start of each layout, without a CRC."]
    for layout in formats.layouts:
        if size := formats.head(layout).size:
            lines.append(f"pub const {layout.upper()}_HEAD_BYTES: usize = {size};")
    return "\n".join(lines) + "\n"


def _typed(name: str, value: str | bytes | int) -> str:
    """Return a constant's type and value in Rust."""
    if isinstance(value, str):
        return f'&str = "{value}"'
    if isinstance(value, bytes):
        return f"&[u8] = {literal(value)}"
    kind = {"bytes": "usize", "max": "usize", "term": "u64"}.get(name.rpartition("_")[2], "u8")
    return f"{kind} = {literal(value)}"
