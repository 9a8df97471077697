"""The steps of the release workflow."""

import argparse
import os
import re

from tools.builds.environments import ROOT
from tools.release.recipes import RECIPES
from tools.release.source import REPOSITORY
from tools.release.version import NUMBER, current, differing

SERVERS = {"table": "wheel", "ticketingd": "archive", "images": "archive"}
"""The packages that are built for each platform, and the way to install what was built."""


def check(tag: str) -> None:
    """Exit with an error unless the working tree is ready to be released under this tag."""
    if not re.fullmatch(f"v{NUMBER}", tag):
        raise SystemExit(f"a tag must look like v1.2.3 (got {tag!r})")
    if names := differing(tag[1:]):
        raise SystemExit(f"{names[0]} has another version: run ./nox -s version -- {tag[1:]}")
    # Otherwise npm would refuse the package, and Go and Helm would look in the wrong place.
    running_in = os.environ.get("GITHUB_REPOSITORY")
    if running_in and not REPOSITORY.endswith(f"/{running_in}"):
        owner, _, name = running_in.partition("/")
        is_owner_wrong = REPOSITORY.endswith(f"/{name}")
        cure = (
            f"run ./nox -s owner -- {owner}"
            if is_owner_wrong
            else "see docs/internals/releasing.md"
        )
        raise SystemExit(f"the packages name {REPOSITORY}, but this is {running_in}: {cure}")
    heading = rf"(?m)^## {re.escape(tag[1:])} – \d{{4}}-\d\d-\d\d$"
    if not re.search(heading, (ROOT / "CHANGELOG.md").read_text("utf-8")):
        raise SystemExit(f"CHANGELOG.md needs the heading '## {tag[1:]} – YYYY-MM-DD'")


def main() -> None:
    parser = argparse.ArgumentParser(prog="./nox -s release --", description=__doc__)
    steps = parser.add_subparsers(dest="step", required=True)
    step = steps.add_parser("check", help="check the version and the changelog")
    step.add_argument("tag", nargs="?", default=f"v{current()}")
    step = steps.add_parser("build", help="build into packages/")
    step.add_argument("name", choices=[name for name in RECIPES if RECIPES[name].build])
    step = steps.add_parser("try", help="start the server in packages/, and take a lock")
    step.add_argument("name", choices=SERVERS)
    step = steps.add_parser("publish", help="upload what the registry doesn't have yet")
    step.add_argument("name", choices=[name for name in RECIPES if RECIPES[name].publish])
    step.add_argument("--dry-run", action="store_true", help="check, but publish nothing")
    options = parser.parse_args()
    if options.step == "check":
        check(options.tag)
    elif options.step == "build":
        RECIPES[options.name].make()
    elif options.step == "try":
        RECIPES[options.name].try_built(SERVERS[options.name])
        if any(RECIPES[options.name].out.glob("*.deb")):
            RECIPES[options.name].try_built("deb")
    else:
        RECIPES[options.name].upload(dry_run=options.dry_run)


if __name__ == "__main__":
    main()
