"""The spec CLI, with `check`, `diff`, `freeze`, `generate` and `show` subcommands."""

import argparse
import os
import sys
from pathlib import Path

from ticketing_spec import diff
from ticketing_spec.check import check_file
from ticketing_spec.generate import generate
from ticketing_spec.model import SPEC_DIR, SPEC_FILES, SpecError, load_version, read_spec
from ticketing_spec.show import show


def main(argv: list[str] | None = None) -> int:
    arguments = _parser().parse_args(argv)
    try:
        return int(arguments.run(arguments))
    except SpecError as error:
        print(error, file=sys.stderr)
        return 2


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m ticketing_spec", description="The Ticketing protocol as data."
    )
    commands = parser.add_subparsers(dest="command", required=True)
    check = commands.add_parser("check", help="check the spec files for errors")
    check.add_argument("files", nargs="*", type=Path, help="files to check instead of the spec")
    check.set_defaults(run=_check)
    compare = commands.add_parser("diff", help="list what changed since the frozen copies")
    compare.add_argument("--spec", type=Path, default=SPEC_DIR / SPEC_FILES["ticketing"])
    compare.add_argument("--frozen", type=Path, help="by default, every copy in frozen/")
    compare.set_defaults(run=_diff)
    freeze = commands.add_parser("freeze", help="write the frozen copy")
    freeze.add_argument("--spec", type=Path, default=SPEC_DIR / SPEC_FILES["ticketing"])
    freeze.add_argument("--frozen", type=Path, help="by default, frozen/v<version>.toml")
    freeze.add_argument("--released", action="store_true", help="refuse future breaking edits")
    freeze.set_defaults(run=_freeze)
    make = commands.add_parser("generate", help="regenerate stale files; with CI set, fail instead")
    make.set_defaults(run=_generate)
    view = commands.add_parser("show", help="explain every byte of a frame")
    view.add_argument("what", help="name of a frame, or bytes of a stream in hex")
    view.add_argument("--from", dest="direction", choices=("client", "server"))
    view.add_argument("--version", type=int, choices=(3, 4, 5), default=5)
    view.set_defaults(run=_show)
    return parser


def _check(arguments: argparse.Namespace) -> int:
    paths = arguments.files or [SPEC_DIR / name for name in SPEC_FILES.values()]
    problems = [line for path in paths for line in check_file(path)]
    for line in problems:
        print(line, file=sys.stderr)
    if not problems:
        print(f"{', '.join(path.name for path in paths)}: sound")
    return 1 if problems else 0


def _diff(arguments: argparse.Namespace) -> int:
    copies = [arguments.frozen] if arguments.frozen else sorted(diff.FROZEN.glob("v*.toml"))
    if not copies:
        raise SpecError(f"{diff.FROZEN} has no frozen copy to compare with")
    reports = [diff.report(arguments.spec, copy) for copy in copies]
    print("\n".join(line for lines, _ in reports for line in lines))
    return 0 if all(acceptable for _, acceptable in reports) else 1


def _freeze(arguments: argparse.Namespace) -> int:
    copy = arguments.frozen or diff.FROZEN / f"v{read_spec(arguments.spec).version}.toml"
    diff.freeze(arguments.spec, copy, released=arguments.released)
    print(f"wrote {copy.name}")
    return 0


def _generate(_: argparse.Namespace) -> int:
    in_ci = bool(os.environ.get("CI"))
    fresh = generate(print, check_only=in_ci)
    if not fresh:
        print("generated files are stale; run: python -m ticketing_spec generate", file=sys.stderr)
    return 0 if fresh else 1


def _show(arguments: argparse.Namespace) -> int:
    print(show(load_version(arguments.version), arguments.what, arguments.direction), end="")
    return 0


if __name__ == "__main__":
    sys.exit(main())
