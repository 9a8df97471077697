"""Updates the generated parts of the docs, builds the site, and checks every link."""

import argparse
import logging
import sys
from pathlib import Path

from mkdocs.commands.build import build
from mkdocs.config import load_config
from mkdocs.exceptions import Abort

from tools.builds.environments import ROOT
from tools.generate import languages_page
from tools.site import api_pages, chart, links
from tools.site.output_folder import other_files, record_build

_OWN_FOLDERS = (ROOT / "build" / "site", ROOT / "build" / "site-with-api")


def main() -> int:
    """Build the site, and return the exit code."""
    parser = argparse.ArgumentParser(prog="./nox -s docs --", description=__doc__)
    parser.add_argument("--out", type=Path, default=_OWN_FOLDERS[0], help="the folder")
    parser.add_argument(
        "--api",
        nargs="*",
        choices=list(api_pages.REFERENCES),
        help="also build these API references, or all whose tools are installed",
    )
    arguments = parser.parse_args()
    site = arguments.out.resolve()
    if site not in _OWN_FOLDERS and (others := other_files(site)):
        parser.error(
            f"--out must be empty or hold an earlier build; this would delete {others[0]} in {site}"
        )
    if languages_page.main() or chart.main() or links.main():
        return 1
    wanted = [] if arguments.api is None else arguments.api or list(api_pages.REFERENCES)
    references = list(api_pages.installed(dict.fromkeys(wanted)))
    logging.basicConfig(format="%(message)s")
    logging.getLogger("mkdocs").setLevel(logging.WARNING)
    config = load_config(str(ROOT / "mkdocs.yml"), site_dir=str(site))
    config.extra["api"] = references
    try:
        build(config)
        failed = [name for name in references if not api_pages.build(name, site)]
    except Abort as error:
        print(error)
        return 1
    finally:
        record_build(site)
    problems = [f"the API reference for {name} failed" for name in failed]
    problems += links.broken_in_site(site)
    print("\n".join(problems) if problems else f"the site is at {(site / 'index.html').as_uri()}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
