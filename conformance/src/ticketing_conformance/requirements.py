"""Checks that every MUST rule in the spec is tested.

If no test case cites a MUST rule, `requirements.txt` must say where the rule is tested, in an entry
of the form `REQ-…: where`. A full run reports an error if a MUST rule is neither cited by a case
nor listed in that file. It also reports an error if the file lists a rule that a case already
covers.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from ticketing_spec import load_spec

from ticketing_conformance.adapters.languages import HARNESS_DIR, ROOT_DIR
from ticketing_conformance.streams import the_spec

ELSEWHERE_FILE = HARNESS_DIR / "requirements.txt"
_LINE = re.compile(r"(REQ-[A-Z0-9]+-[A-Z0-9]+):\s+(\S.*)")


class BadRequirementLine(ValueError):
    """Raised for an invalid line. The message starts with the file name and line number."""


@dataclass(frozen=True)
class Requirement:
    """A single requirement from the spec."""

    id: str
    side: str
    level: str
    text: str


def spec_requirements() -> list[Requirement]:
    """Return the requirements of both protocol versions."""
    return [
        Requirement(entry["id"], entry["side"], entry["level"], entry["text"])
        for spec in (the_spec(), load_spec("version3"))
        for entry in spec.raw["requirement"]
    ]


def with_text(requirement_id: str) -> str:
    """Return a requirement's id, followed by what it demands."""
    return f"{requirement_id}: {_texts()[requirement_id]}"


@cache
def _texts() -> dict[str, str]:
    return {requirement.id: requirement.text for requirement in spec_requirements()}


def parse_elsewhere(text: str, name: str) -> dict[str, str]:
    """Parse the contents of requirements.txt.

    The result maps each requirement id to where the requirement is tested. Raises
    BadRequirementLine if a line is invalid.
    """
    found: dict[str, str] = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        match = _LINE.fullmatch(line.strip())
        if match is None or match[1] in found:
            raise BadRequirementLine(
                f"{name}:{number}: expected `REQ-…: where` with an id that isn't listed yet (got"
                f" {line!r})"
            )
        found[match[1]] = match[2]
    return found


def load_elsewhere(path: Path = ELSEWHERE_FILE) -> dict[str, str]:
    """Load requirements.txt, or return an empty dict if it doesn't exist."""
    if not path.exists():
        return {}
    return parse_elsewhere(path.read_text(encoding="utf-8"), path.name)


def coverage_faults(
    requirements: Iterable[Requirement], named: set[str], elsewhere: Mapping[str, str]
) -> list[str]:
    """Return errors for untested MUST rules and for incorrect lines in requirements.txt.

    `named` contains the ids of the requirements cited by cases, and `elsewhere` contains the
    entries from requirements.txt.
    """
    known = {requirement.id: requirement for requirement in requirements}
    faults = [
        f"requirements.txt: {name} is not a requirement of the spec"
        for name in elsewhere
        if name not in known
    ]
    faults += [
        f"requirements.txt: {name}: there is no {where}"
        for name, where in elsewhere.items()
        if "::" in where and not _is_test(where)
    ]
    faults += [f"requirements.txt: stale: {name} has a case" for name in elsewhere if name in named]
    faults += [
        f"{requirement.id} is a MUST, and neither a case nor requirements.txt names it"
        for requirement in known.values()
        if requirement.level == "MUST"
        and requirement.id not in named
        and requirement.id not in elsewhere
    ]
    return faults


def _is_test(where: str) -> bool:
    path, _, name = where.partition("::")
    source = ROOT_DIR / path
    # The first form is that of most languages, the second of C and C++, and the third of lockstep.
    text = source.read_text(encoding="utf-8") if source.is_file() else ""
    return any(form in text for form in (f" {name}(", f"TEST({name})", f"trace {name}\n"))
