"""Runs one level of the tests and checks."""

import argparse
import os
import sys
from collections.abc import Sequence

from ticketing_conformance.share import names_in, share_of
from ticketing_conformance.time_scale import TIME_SCALE

from tools.builds.environments import WORK
from tools.checks.levels import LEVELS, LIMIT_MINUTES, parts_of
from tools.checks.runner import Part, Runner

NIGHTLY_LEVELS = ("tests", "ci", "full", "before-release", "packages", "bugs")


def is_named(part: Part, names: Sequence[str]) -> bool:
    """Return whether `--only` selects a part: `slow/go` goes by that name, `slow` and `go`."""
    return any(f"/{name}/" in f"/{part.name}/" for name in names)


def parts_beyond(parts: Sequence[Part]) -> list[Part]:
    """Return the parts of the nightly levels that aren't among `parts`."""
    own = {part.name for part in parts}
    return [part for level in NIGHTLY_LEVELS for part in parts_of(level) if part.name not in own]


def main(arguments: list[str]) -> int:
    """Run the level that the command line names, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tools.checks", description=__doc__)
    parser.add_argument("level", choices=LEVELS)
    parser.add_argument(
        "--only",
        action="append",
        default=[],
        metavar="PART",
        help="run only this part, such as slow/go, or all parts with this word, such as go",
    )
    parser.add_argument("--list", action="store_true", help="list the parts instead")
    parser.add_argument(
        "--share", type=share_of, metavar="K/N", help="for ci: add this share of the slow parts"
    )
    options = parser.parse_args(arguments)
    if options.share and options.level != "ci":
        parser.error(f"--share goes with the level ci (got {options.level})")
    parts = parts_of(options.level)
    if options.share:
        slow = parts_beyond([*parts, *parts_of("tests")])
        names = names_in(options.share, (part.name for part in slow))
        parts += [part for part in slow if part.name in names]
    for name in options.only:
        if options.level in ("ci", "full") and not any(is_named(part, [name]) for part in parts):
            parts += [part for part in parts_beyond(parts) if is_named(part, [name])]
        if not any(is_named(part, [name]) for part in parts):
            known = ", ".join(part.name for part in parts)
            parser.error(f"--only must name one of {known} (got {name})")
    parts = [part for part in parts if not options.only or is_named(part, options.only)]
    if options.list:
        print(*(part.name for part in parts), sep="\n")
        return 0
    # Otherwise each of a thousand servers and each worker would compile its modules again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    limit_s = 60 * LIMIT_MINUTES["full" if options.share else options.level] * TIME_SCALE
    return Runner(WORK / "logs", options.level, limit_s).run(parts)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
