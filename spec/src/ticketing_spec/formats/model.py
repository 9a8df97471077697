"""The contents of formats.toml."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from struct import Struct

from ticketing_spec.model import SPEC_DIR, SpecError, read_toml

FILE = "formats.toml"
REST = "rest"
NUMBERS = {"u8": "B", "u16": "H", "u32": "I", "u64": "Q", "i64": "q", "id": "Q", "bool": "?"}
"""The `struct` code of each numeric type."""
BASIC_TYPES = {*NUMBERS, "bytes", "string", "keys", "crc", "choice"}


@dataclass(frozen=True)
class Constant:
    name: str
    value: int | bytes | str
    about: str


@dataclass(frozen=True)
class EnumValue:
    value: int
    name: str
    about: str
    layout: str = ""


@dataclass(frozen=True)
class Field:
    """A field of a layout. The top of formats.toml explains the attributes."""

    name: str
    type: str
    about: str = ""
    size: int | str | None = None
    count: str = ""
    by: str = ""
    enum: str = ""
    bits: str = ""
    const: str = ""
    optional: bool = False
    since: int = 1


@dataclass(frozen=True)
class Formats:
    file: str
    constants: Mapping[str, Constant]
    enums: Mapping[str, tuple[EnumValue, ...]]
    layouts: Mapping[str, tuple[Field, ...]]

    def number(self, name: str) -> int:
        value = self.constants[name].value
        assert isinstance(value, int)
        return value

    def data(self, name: str) -> bytes:
        value = self.constants[name].value
        assert isinstance(value, bytes)
        return value

    def head(self, layout: str) -> Struct:
        """Return the fixed fields at the start of a layout, without a CRC.

        An id stays 8 bytes, because the server copies ids and never calculates with them.
        """
        codes = ">"
        for field in self.layouts[layout]:
            if field.count or field.optional or field.since > 1:
                break
            if field.type in NUMBERS:
                codes += "8s" if field.type == "id" else NUMBERS[field.type]
            elif field.type == "bytes" and isinstance(field.size, int):
                codes += f"{field.size}s"
            else:
                break
        return Struct(codes)


def load_formats(directory: Path = SPEC_DIR) -> Formats:
    """Load formats.toml. Raise SpecError if it is invalid."""
    _, raw = read_toml(directory / FILE)
    try:
        constants = {}
        for it in raw["constant"]:
            value = it["bytes"].encode() if "bytes" in it else it.get("text") or it["number"]
            constants[it["name"]] = Constant(it["name"], value, it["about"])
        enums = {name: tuple(EnumValue(**it) for it in rows) for name, rows in raw["enum"].items()}
        layouts = {name: tuple(Field(**it) for it in rows) for name, rows in raw["layout"].items()}
    except (KeyError, TypeError) as error:
        raise SpecError(f"{FILE}: an attribute is missing or unknown: {error}") from error
    formats = Formats(FILE, constants, enums, layouts)
    if problems := [f"{FILE}: {problem}" for problem in _problems(formats)]:
        raise SpecError("\n".join(problems))
    return formats


def _problems(formats: Formats) -> Iterator[str]:
    for name, values in formats.enums.items():
        if len({it.value for it in values}) < len(values):
            yield f"enum {name} has a value twice"
        for it in values:
            if it.layout and it.layout not in formats.layouts:
                yield f"enum {name}, {it.name}: layout {it.layout!r} is unknown"
    for name, fields in formats.layouts.items():
        for place, field in enumerate(fields):
            earlier = {it.name for it in fields[:place]}
            known = {
                "type": {*BASIC_TYPES, *formats.layouts},
                "size": {*earlier, REST},
                "count": {*earlier, REST},
                "by": earlier,
                "enum": set(formats.enums),
                "bits": set(formats.enums),
                "const": set(formats.constants),
            }
            for attribute, names in known.items():
                value = getattr(field, attribute)
                if value and isinstance(value, str) and value not in names:
                    yield f"layout {name}, {field.name}: {attribute} {value!r} is unknown"
