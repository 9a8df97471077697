"""Fails if a Python package breaks programs that were written for a release."""

import argparse
import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import griffe

from tools.release.accepted_breaks import BREAK_PREFIX, EXIT_BREAKS

type Member = griffe.Object | griffe.Alias
NO_CONSTANTS = ("__version__", "__slots__", "__exit__")
"""Attributes that look public, but whose values no program relies on."""


def breakages(
    released: Path, current: Path, public: Sequence[str], *, values: bool = True
) -> list[str]:
    """Return one line for each incompatible change in the `public` modules of one package.

    `released` and `current` are the folders that contain the package. Without `values`, a
    constant may be written differently.
    """
    package = public[0].partition(".")[0]
    old, new = (
        griffe.load(package, search_paths=[source], allow_inspection=False).modules_collection
        for source in (released, current)
    )
    pairs: list[tuple[Member, Member]] = [(old[name], new[name]) for name in public]
    # Griffe doesn't look into a class that has moved to another module and is imported back.
    pairs += [
        (before, after[name].final_target)
        for module, after in list(pairs)
        for name, before in module.members.items()
        if not before.is_alias and before.is_class and before.is_public
        if name in after.members and after[name].is_alias
    ]
    lines = {
        _in_words(found)
        for pair in pairs
        for found in griffe.find_breaking_changes(*pair)
        if not _base_is_still_inherited(found)
    }
    if values:
        lines.update(line for pair in pairs for line in _changed_values(*pair))
    return sorted(lines)


def _in_words(found: griffe.Breakage) -> str:
    """Describe a breakage without its file and line, which change with every edit."""
    return re.sub(r"\x1b\[\d+m", "", found.explain()).split(": ", 1)[1]


def _base_is_still_inherited(found: griffe.Breakage) -> bool:
    """Tell a false alarm: Griffe compares only direct bases, by the module that defines them."""
    if found.kind is not griffe.BreakageKind.CLASS_REMOVED_BASE:
        return False
    assert isinstance(found.obj, griffe.Class)
    today = found.obj.modules_collection
    try:
        bases = {today[base.canonical_path].canonical_path for base in found.old_value}
    except KeyError, griffe.AliasResolutionError:
        return False
    return bases <= {ancestor.canonical_path for ancestor in found.obj.mro()}


def _changed_values(old: Member, new: Member) -> Iterator[str]:
    """Yield the public constants of a module or class whose text differs. Griffe skips them."""
    for name, before in old.members.items():
        if not before.is_public or name in NO_CONSTANTS or name not in new.all_members:
            continue
        after = new.all_members[name]
        if before.is_class:
            yield from _changed_values(before, after)
        elif before.labels & {"module-attribute", "class-attribute"}:
            was, now = (str(getattr(member, "value", None)) for member in (before, after))
            if was != now:
                yield f"{after.path}: The value was changed: {was} -> {now}"


def main() -> None:
    """Compare the folders on the command line, and exit with the breakages if there are any."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("released", type=Path, help="the release's source folder")
    parser.add_argument("current", type=Path, help="today's source folder")
    parser.add_argument("public", nargs="+", help="the dotted names of the public modules")
    parser.add_argument(
        "--ignore-values",
        action="store_true",
        help="don't compare the source text of constants, which refactoring changes",
    )
    given = parser.parse_args()
    found = breakages(given.released, given.current, given.public, values=not given.ignore_values)
    for line in found:
        print(f"{BREAK_PREFIX}{line}")
    sys.exit(EXIT_BREAKS if found else 0)


if __name__ == "__main__":
    main()
