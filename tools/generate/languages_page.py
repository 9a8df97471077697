"""Updates the main README's table of the clients' features.

The table is generated from `adapters.toml`, which the harness checks against the adapters. If the
environment variable CI is set, an outdated README is reported as an error instead of being updated.
"""

import os
import re
from collections.abc import Iterable
from pathlib import Path

from ticketing_conformance.adapters.languages import ROOT_DIR, Language, load_languages

PAGE = ROOT_DIR / "README.md"
_PART = re.compile(r"(<!-- languages: .*? -->\n)(.*?)(<!-- end of languages -->)", re.DOTALL)
COLUMNS = {"blocking": "sync", "asynchronous": "async"}
"""Maps each column heading to its feature name in adapters.toml."""


def table(languages: Iterable[Language]) -> str:
    """Return a feature table with one row per language."""
    headings = ("language", "runs on", *COLUMNS)
    lines = [f"| {' | '.join(headings)} |", "| --- " * len(headings) + "|"]
    for language in languages:
        marks = ("✓" if feature in language.features else "" for feature in COLUMNS.values())
        name = f"[{language.language}]({language.quickstart})"
        lines.append(f"| {name} | {language.runs_on} | {' | '.join(marks)} |")
    return "\n".join(lines)


def with_languages(page: str, languages: list[Language]) -> str:
    """Return the page with its languages section updated."""
    part = table(languages)
    written, count = _PART.subn(lambda old: f"{old[1]}\n{part}\n\n{old[3]}", page)
    if count != 1:
        raise SystemExit("the main page needs one part between `languages` and `end of languages`")
    return written


def main(path: Path = PAGE) -> int:
    """Update the README, and return the exit code.

    If the CI environment variable is set, just check that the README is up to date.
    """
    page = path.read_text(encoding="utf-8")
    written = with_languages(page, list(load_languages().values()))
    if written == page:
        return 0
    if "CI" in os.environ:
        print(f"{path.name} is out of date: run ./nox -s docs, and commit what it writes")
        return 1
    path.write_text(written, encoding="utf-8")
    print(f"{path.name}: written")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
