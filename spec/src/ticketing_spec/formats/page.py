"""Generates FORMATS.md from a template, whose markers are `layouts NAME…` and `constants`."""

import re
from struct import calcsize

from ticketing_spec.emitters.python import literal
from ticketing_spec.formats.model import NUMBERS, REST, Field, Formats
from ticketing_spec.model import SpecError
from ticketing_spec.page import MARKER, table

_IN_PLACE = {"nothing": "empty", "data": "bytes"}
"""The layouts that are too simple for a section of their own."""


def render(formats: Formats, template: str, header: str) -> str:
    """Return the text of FORMATS.md. Raise SpecError unless it shows every layout."""
    missing = set(formats.layouts) - set(_IN_PLACE)
    unexplained = set(formats.enums)

    def replace(match: re.Match[str]) -> str:
        marker, *names = match[1].split()
        if marker == "constants":
            return "\n".join(_constants(formats))
        if marker != "layouts" or not missing.issuperset(names):
            raise SpecError(f"formats.md.tmpl: {match[0]} names something unknown or shown before")
        missing.difference_update(names)
        return "\n\n".join("\n".join(_layout(formats, name, unexplained)) for name in names)

    body = MARKER.sub(replace, template)
    if missing:
        raise SpecError(f"formats.md.tmpl: no marker shows {', '.join(sorted(missing))}")
    return f"<!-- {header} -->\n\n{body}"


def _constants(formats: Formats) -> list[str]:
    rows = []
    for it in formats.constants.values():
        value = literal(it.value)[2:-1] if isinstance(it.value, bytes) else it.value
        shown = f"{value:,}" if isinstance(value, int) else f"`{value}`"
        rows.append([f"`{it.name}`", shown, it.about])
    return table(["name", "value", "about"], rows)


def _layout(formats: Formats, name: str, unexplained: set[str]) -> list[str]:
    """Return a layout's section, with the values of the enums that no earlier one has shown."""
    rows, enums = [], []
    offset: int | None = 0
    for field in formats.layouts[name]:
        about = "; ".join(_about(formats, name, field))
        rows.append(["" if offset is None else offset, f"`{field.name}`", _type(field), about])
        size = calcsize(">" + NUMBERS[field.type]) if field.type in NUMBERS else field.size
        is_fixed = isinstance(size, int) and not field.count
        offset = offset + int(size or 0) if offset is not None and is_fixed else None
        if (enum := field.enum or field.bits) in unexplained:
            unexplained.remove(enum)
            enums += ["", *_enum(formats, field)]
    return [f"#### {name}", "", *table(["offset", "field", "type", "about"], rows), *enums]


def _enum(formats: Formats, field: Field) -> list[str]:
    values = formats.enums[field.enum or field.bits]
    head = [f"`{field.name}`", "name", "about"]
    rows = [[it.value, f"`{it.name}`", it.about] for it in values]
    if values[0].layout:
        head.append("layout")
        rows = [[*row, _link(it.layout)] for row, it in zip(rows, values, strict=True)]
    return table(head, rows)


def _link(layout: str) -> str:
    return _IN_PLACE.get(layout, f"[{layout}](#{layout})")


def _type(field: Field) -> str:
    if field.type == "bytes":
        one = f"{field.size} bytes" if isinstance(field.size, int) else "bytes"
    elif field.type == "choice":
        one = f"the layout for `{field.by}`"
    else:
        is_basic = field.type in (*NUMBERS, "string", "keys", "crc")
        one = field.type if is_basic else _link(field.type)
    if field.count:
        return f"{one}, as many as fit" if field.count == REST else f"{one} × `{field.count}`"
    return f"{one}, to the end" if field.size == REST else one


def _about(formats: Formats, layout: str, field: Field) -> list[str]:
    fields = formats.layouts[layout]
    notes = [
        "*optional*" if field.optional else "",
        f"*from table version {field.since} on*" if field.since > 1 else "",
        f"`{literal(formats.data(field.const))[2:-1]}`" if field.const else "",
        "a sum of the flags below" if field.bits else "",
        *(f"the size of `{it.name}`" for it in fields if it.size == field.name),
        *(f"the number of `{it.name}`" for it in fields if it.count == field.name),
        field.about,
    ]
    if field.enum:
        first = next(n for n, it in formats.layouts.items() if field.enum in {f.enum for f in it})
        notes.insert(0, "one of the values below" if first == layout else f"see {_link(first)}")
    return [note for note in notes if note]
