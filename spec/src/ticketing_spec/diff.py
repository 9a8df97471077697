"""Compares the spec with its frozen copies.

`frozen/vN.toml` is a copy of `ticketing.toml` at version N, and is compared with the parts of the
spec that belong to that version. If the copy contains `frozen = true`, the version has been
released, and changes that could break existing peers are errors. Otherwise, changes are reported
but never treated as errors.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ticketing_spec.model import SPEC_DIR, SpecError, read_toml, view

FROZEN = SPEC_DIR / "frozen"

# Existing peers rely on these parts of the spec. A peer that receives an unknown op, role or error
# code closes the connection, so even an addition requires a new version of the protocol.
WIRE_TABLES = ("limit", "context", "error", "enum", "preamble", "digest", "frame")
FREE_TABLES = ("default", "timer", "requirement", "malformed", "metric", "machine")
PROSE = frozenset({"about", "when", "unit", "origin", "why"})


@dataclass(frozen=True)
class Change:
    """A difference between two versions of the spec.

    A flag shows whether it is incompatible with existing peers.
    """

    place: str
    what: str
    breaking: bool


def changes(frozen: Mapping[str, Any], present: Mapping[str, Any]) -> Iterator[Change]:
    """Yield all differences between the frozen copy and the current spec."""
    yield from _values("protocol", frozen["protocol"], present["protocol"], breaking=True)
    for table in WIRE_TABLES:
        yield from _tables(table, frozen.get(table, []), present.get(table, []), breaking=True)
    for table in FREE_TABLES:
        yield from _tables(table, frozen.get(table, []), present.get(table, []), breaking=False)


def _label(entry: Mapping[str, Any]) -> str:
    name = entry.get("name") or entry.get("id")
    if name is None:
        return f"{entry.get('from')} on {entry.get('on')}"
    return f"{entry['direction']} {name}" if "direction" in entry else str(name)


def _tables(place: str, old: list[Any], new: list[Any], *, breaking: bool) -> Iterator[Change]:
    before = {_label(e): e for e in old}
    after = {_label(e): e for e in new}
    for label in before:
        if label not in after:
            yield Change(f"{place} {label}", "is gone", breaking)
        else:
            yield from _values(f"{place} {label}", before[label], after[label], breaking=breaking)
    for label in after:
        if label not in before:
            yield Change(f"{place} {label}", "is new", breaking)
    common = [label for label in before if label in after]
    if place.endswith("field") and common != [label for label in after if label in before]:
        order = f"{', '.join(common)} to {', '.join(x for x in after if x in before)}"
        yield Change(place, f"order changed from {order}", breaking)


def _values(
    place: str, old: Mapping[str, Any], new: Mapping[str, Any], *, breaking: bool
) -> Iterator[Change]:
    for name in dict.fromkeys([*old, *new]):
        before, after = old.get(name), new.get(name)
        if before == after:
            continue
        if name in ("fields", "values", "states", "transitions"):
            inner = f"{place}, {name.removesuffix('s')}"
            yield from _tables(inner, before or [], after or [], breaking=breaking)
        else:
            what = f"changed from {before!r} to {after!r}"
            yield Change(f"{place}, {name}", what, breaking and name not in PROSE)


def report(present_path: Path, frozen_path: Path) -> tuple[list[str], bool]:
    """Return the `diff` command's output lines, and whether the changes are allowed."""
    _, frozen = read_toml(frozen_path)
    _, present = read_toml(present_path)
    if "frozen" not in frozen:
        raise SpecError(f"{frozen_path.name}: lacks frozen; expected true or false")
    listed = list(changes(view(frozen), view(present, frozen["protocol"]["version"])))
    lines = [f"{'BREAKING' if c.breaking else 'harmless'}  {c.place}: {c.what}" for c in listed]
    breaking = sum(c.breaking for c in listed)
    if not listed:
        return [f"{present_path.name} matches frozen/{frozen_path.name}"], True
    if not frozen["frozen"]:
        lines.append(f"{len(listed)} changes, {breaking} breaking; not yet frozen, so all is well")
        return lines, True
    if breaking:
        lines.append(f"{breaking} changes break released bytes; they need a new version")
    else:
        lines.append(f"the bytes of frozen/{frozen_path.name} are unchanged")
    return lines, not breaking


def freeze(present_path: Path, frozen_path: Path, *, released: bool) -> None:
    """Update the frozen copy. If `released` is true, the copy becomes final.

    Raise SpecError if the copy is already final.
    """
    if frozen_path.exists() and read_toml(frozen_path)[1].get("frozen"):
        raise SpecError(f"{frozen_path.name} is released and can't be changed")
    text = present_path.read_text()
    note = "released: a breaking edit is refused" if released else "not released yet"
    head = (
        f"# A copy of {present_path.name}, {note}. Written by `python -m ticketing_spec freeze`.\n"
    )
    frozen_path.parent.mkdir(parents=True, exist_ok=True)
    frozen_path.write_text(f"{head}\nfrozen = {str(released).lower()}\n\n{text}")
