"""Generates PROTOCOL.md and the pages beside it from templates.

Each marker in a template is replaced with content from the spec. A marker is a line such as `{{
rules FRAME }}`. Markers such as `{{ v3 rules FRAME }}` use the version 3 spec.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from ticketing_spec import examples
from ticketing_spec.model import Field, Frame, Machine, Requirement, Spec, SpecError

MARKER = re.compile(r"^\{\{ (.+) \}\}$", re.MULTILINE)
PAGES = ("PROTOCOL.md", "library-rules.md", "version-3.md", "metrics.md")
_RULE_LINK = re.compile(r"(?<=\]\()#(req-[a-z0-9-]+)")


def read_templates(directory: Path) -> dict[str, str]:
    """Return each page's template, by the page's name."""
    return {name: (directory / f"{name.lower()}.tmpl").read_text("utf-8") for name in PAGES}


def render(spec: Spec, version3: Spec, templates: Mapping[str, str], header: str) -> dict[str, str]:
    """Return each page's text, by its name.

    Raise SpecError if a template marker is unknown, or if a rule is not shown exactly once.
    """
    pages = {name: _filled(spec, version3, name, text) for name, text in templates.items()}
    homes = {}
    for rule in (*spec.requirements, *version3.requirements):
        shown = [name for name, text in pages.items() for _ in range(text.count(_target(rule)))]
        if len(shown) != 1:
            raise SpecError(f"the templates show {rule.id} {len(shown)} times; expected once")
        homes[rule.id.lower()] = shown[0]

    def linked(name: str) -> str:
        return _RULE_LINK.sub(
            lambda link: link[0] if homes[link[1]] == name else homes[link[1]] + link[0],
            pages[name],
        )

    return {name: f"<!-- {header} -->\n\n{linked(name)}" for name in pages}


def _filled(spec: Spec, version3: Spec, name: str, template: str) -> str:
    def replace(match: re.Match[str]) -> str:
        words = match.group(1).split()
        source = spec
        if words[0] == "v3":
            source, words = version3, words[1:]
        try:
            make = MARKERS[words[0]]
            return "\n".join(make(source, *words[1:]))
        except (KeyError, StopIteration, TypeError) as error:
            raise SpecError(f"{name.lower()}.tmpl: {match[0]} leads nowhere: {error}") from error

    return MARKER.sub(replace, template)


def table(head: Iterable[str], rows: Iterable[Iterable[object]]) -> list[str]:
    columns = list(head)
    lines = ["| " + " | ".join(columns) + " |", "|" + " --- |" * len(columns)]
    for row in rows:
        cells = [str(cell).replace("|", "\\|") for cell in row]
        lines.append("| " + " | ".join(cells) + " |")
    return lines


def frame_overview(spec: Spec, direction: str) -> list[str]:
    rows = []
    for frame in spec.frames_of(direction):
        low, high = frame.body_bytes
        length = str(low) if low == high else f"{low} to {high}"
        ops = " ".join(f"`{spec.frame('server', r).op_char}`" for r in frame.replies)
        row = [f"`{frame.op_char}` 0x{frame.op:02X}", f"[{frame.name}](#{anchor(spec, frame)})"]
        body = ", ".join(f"`{f.name}` ({'tail' if f.is_tail else _type(f)})" for f in frame.fields)
        rows.append([*row, body, length, *([ops] if direction == "client" else []), frame.about])
    replies = ["replies"] if direction == "client" else []
    return table(["op", "frame", "body", "body bytes", *replies, "about"], rows)


def anchor(spec: Spec, frame: Frame) -> str:
    """Return the link anchor for a frame's heading."""
    version = "-version-3" if spec.version == 3 else ""
    return f"{frame.op_char.lower()}-{frame.name.replace('_', '-')}-{frame.direction}{version}"


def title(spec: Spec, frame: Frame) -> str:
    version = " version 3" if spec.version == 3 else ""
    return f"{frame.op_char} {frame.name.replace('_', ' ')} ({frame.direction}){version}"


def frames(spec: Spec, direction: str, level: str = "4") -> list[str]:
    """Return a heading, a diagram and a table for each frame sent in the given direction."""
    lines: list[str] = []
    for frame in spec.frames_of(direction):
        lines += ["#" * int(level) + " " + title(spec, frame), "", frame.about, ""]
        if frame.replies:
            names = ", ".join(f"`{name}`" for name in frame.replies)
            lines += [f"Possible replies: {names}.", ""]
        lines += [*diagram(frame), "", *field_table(spec, frame), ""]
    return lines[:-1]


def preamble(spec: Spec, name: str) -> list[str]:
    frame = spec.preamble(name)
    return [*diagram(frame), "", *field_table(spec, frame)]


def diagram(frame: Frame) -> list[str]:
    """Draw a frame as a row of boxes, with each field's offset above its box and its size below."""
    cells: list[tuple[str, str, str]] = []
    start = 0
    if frame.op is not None:
        cells = [("0", f"'{frame.op_char}'", "1"), ("1", "length", "2")]
        start = 3
    for offset, field in frame.offsets():
        cells.append((str(start + offset), field.name, _bytes(frame, field)))
    widths = [max(len(name), len(size), len(offset) - 1) + 2 for offset, name, size in cells]
    rule = "+" + "+".join("-" * w for w in widths) + "+"
    tops = "".join(o.ljust(w + 1) for (o, _, _), w in zip(cells, widths, strict=True))
    names = "|" + "|".join(n.center(w) for (_, n, _), w in zip(cells, widths, strict=True)) + "|"
    sizes = " " + " ".join(s.center(w) for (_, _, s), w in zip(cells, widths, strict=True))
    lines = [tops.rstrip(), rule, names, rule, sizes.rstrip()]
    return ["```", *lines, "```"]


def _bytes(frame: Frame, field: Field) -> str:
    if not field.is_tail:
        return str(field.size)
    low, high = (n - frame.fixed_bytes for n in frame.body_bytes)
    return f"{low} to {high}"


def field_table(spec: Spec, frame: Frame) -> list[str]:
    start = 0 if frame.op is None else 3
    rows = [
        [start + offset, f"`{f.name}`", _type(f), _takes(spec, f), f.origin, f.about]
        for offset, f in frame.offsets()
    ]
    return table(["offset", "field", "type", "takes", "origin", "about"], rows)


def _type(field: Field) -> str:
    return f"{field.size} bytes" if field.type == "bytes" else field.type


def _takes(spec: Spec, field: Field) -> str:
    if field.enum == "error":
        return "a code from the error table"
    if field.enum is not None:
        return ", ".join(f"{v.value} {v.name}" for v in spec.enum(field.enum).values)
    if field.const is not None:
        return f"`{field.const.hex(' ')}`"
    full = 2 ** (8 * (field.size or 0)) - 1
    if field.is_tail or (field.is_integer and (field.min, field.max) != (0, full)):
        unit = f" {field.unit}" if field.unit else ""
        fixed = str(field.min) if field.min == field.max else f"{field.min} to {field.max}"
        return f"{fixed}{unit}"
    return "any"


def numbers(spec: Spec, group: str, *sides: str) -> list[str]:
    rows = [
        [f"`{c.name}`", f"{c.value:,}", c.unit, c.about]
        for c in spec.constants
        if c.group == group and (not sides or c.side in sides)
    ]
    return table(["name", "value", "unit", "about"], rows)


def enum(spec: Spec, name: str) -> list[str]:
    rows = [[v.value, f"`{v.name}`", v.about] for v in spec.enum(name).values]
    return table(["value", "name", "about"], rows)


def errors(spec: Spec) -> list[str]:
    if spec.version == 3:
        return table(
            ["code", "name", "when"], [[e.code, f"`{e.name}`", e.when] for e in spec.errors]
        )
    rows = [
        [
            e.code,
            f"`{e.name}`",
            e.when,
            "yes" if e.closes else "no",
            f"`{e.kind}`",
            e.retry.replace("_", " "),
        ]
        for e in spec.errors
    ]
    head = ["code", "name", "when", "closes", "error kind", "client tries again"]
    return table(head, rows)


def digest(spec: Spec, name: str) -> list[str]:
    what = spec.digest_of(name)
    parts = []
    for part in what.parts:
        kind, _, detail = part.partition(":")
        if kind == "context":
            parts.append(f'"{spec.context(detail).decode()}"')
        else:
            parts.append(f"{kind} ({detail})" if detail else kind)
    key = "key secret, " if what.keyed else ""
    cut = "" if what.size == 32 else f", first {what.size} bytes"
    lines = ["```", f"{name} = {what.algorithm}({key}data){cut}", "  data = " + parts[0]]
    lines += [f"       ‖ {part}" for part in parts[1:]]
    return [*lines, "```"]


def machine(spec: Spec, name: str) -> list[str]:
    """Return a state machine's diagram, along with its state and transition tables."""
    what = next(m for m in spec.machines if m.name == name)
    states = table(["state", "about"], [[f"`{n}`", about] for n, about in what.states])
    rows = [[f"`{t.source}`", t.on, f"`{t.target}`", t.does] for t in what.transitions]
    moves = table(["in", "on", "to", "does"], rows)
    return [what.about, "", *_drawn(what), "", *states, "", *moves]


def _drawn(what: Machine) -> list[str]:
    lines = ["```mermaid", "stateDiagram-v2", f"    [*] --> {what.states[0][0]}"]
    for move in what.transitions:
        on = move.on.replace(":", "").replace(";", ",")
        lines.append(f"    {move.source} --> {move.target}: {on}")
    last = [n for n, _ in what.states if all(t.source != n for t in what.transitions)]
    lines += [f"    {name} --> [*]" for name in last]
    return [*lines, "```"]


def malformed(spec: Spec, *sides: str) -> list[str]:
    rows = [
        [f"`{m.id}`", m.why, m.layer, f"`{m.error}`" if m.error else ""]
        for m in spec.malformed
        if m.side in (*sides, "both")
    ]
    return table(["case", "what is wrong", "layer", "answer"], rows)


def _in_areas(spec: Spec, areas: tuple[str, ...]) -> list[Requirement]:
    found = [r for area in areas for r in spec.requirements if r.area == area]
    if not found:
        raise KeyError(f"no requirement is in {', '.join(areas)}")
    return found


def _target(rule: Requirement) -> str:
    return f'<a id="{rule.id.lower()}"></a>{rule.id}'


def _is_core(spec: Spec, rule: Requirement) -> bool:
    return any(mark.id == rule.id for mark in spec.core)


def rules(spec: Spec, *areas: str) -> list[str]:
    """Return links to the areas' core rules, and a table of their other rules."""
    listed = _in_areas(spec, areas)
    links = ", ".join(f"[{r.id}](#{r.id.lower()})" for r in listed if _is_core(spec, r))
    rows = [[_target(r), r.side, r.level, r.text] for r in listed if not _is_core(spec, r)]
    lines = table(["id", "who", "level", "rule"], rows)
    return [f"Core rules: {links}.", "", *lines] if links else lines


def core(spec: Spec, *areas: str) -> list[str]:
    """Return a table of the areas' core rules."""
    marks = {mark.id: mark for mark in spec.core}
    rows = []
    for rule in _in_areas(spec, areas):
        if mark := marks.get(rule.id):
            text = rule.text
            if mark.only_with:
                feature = f"[`{mark.only_with}`](../conformance/ADAPTER.md#features)"
                text += f" *Only for a client with the feature {feature}.*"
            if mark.by_reading:
                text += " *No test can observe this, so check it by reading your code.*"
            rows.append([_target(rule), text])
    return table(["id", "core rule"], rows)


def _index_link(spec: Spec, rule: Requirement) -> str:
    link = f"[{rule.id.split('-')[2]}](#{rule.id.lower()})"
    return f"**{link}**" if _is_core(spec, rule) else link


def index(spec: Spec) -> list[str]:
    """Return an index of all requirements, grouped by area."""
    areas = list(dict.fromkeys(r.area for r in spec.requirements))
    rows = []
    for area in areas:
        listed = [r for r in spec.requirements if r.area == area]
        links = " · ".join(_index_link(spec, r) for r in listed)
        rows.append([f"REQ-{area}-…", len(listed), links])
    total = len(spec.requirements)
    musts = sum(r.level == "MUST" for r in spec.requirements)
    count = f"This version has {total} requirements ({musts} mandatory)."
    return [count, "", *table(["area", "rules", "links"], rows)]


def metrics(spec: Spec) -> list[str]:
    rows = [[f"`{m.name}`", m.type, ", ".join(m.labels), m.about] for m in spec.metrics]
    return table(["metric", "type", "labels", "about"], rows)


MARKERS: dict[str, Callable[..., list[str]]] = {
    "overview": frame_overview,
    "frames": frames,
    "preamble": preamble,
    "numbers": numbers,
    "enum": enum,
    "errors": errors,
    "digest": digest,
    "machine": machine,
    "malformed": malformed,
    "rules": rules,
    "core": core,
    "index": index,
    "metrics": metrics,
    "example": examples.example,
}
