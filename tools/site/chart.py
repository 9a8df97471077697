"""Draws the main page's chart from a table of `bench/README.md`.

The chart shows the everyday load with a lone caller too, which is our least favourable case.
In CI, an outdated chart is an error instead of being rewritten.
"""

import os
import re
from collections.abc import Iterator, Mapping
from html import escape
from pathlib import Path

from tools.builds.environments import ROOT

RESULTS = ROOT / "bench" / "README.md"
CHART = ROOT / "docs" / "images" / "benchmark.svg"
WIDTH, MARGIN, BAR_LEFT, BAR_MAX = 790, 20, 240, 110
BAR_STEP, GROUP_STEP, COLUMN_STEP = 22, 34, 180
#: The loads, as the columns of the benchmark page name them.
LOADS = ("1 caller", "64 callers", "8 on one key")
#: Each heading has rows of that page's table.
GROUPS = {
    "Synced to disk": (
        "three `ticketingd`",
        "three etcd",
        "three ZooKeeper",
        "Redlock on three Redis",
    ),
    "In memory": (
        "one `ticketingd` in memory",
        "PostgreSQL's advisory locks",
        "Redlock without a disk",
    ),
}
NOTE = "Longer is faster. Each block of bars has its own scale. Redlock always has three servers."
_STYLE = """<style>
svg { --paper: #f6f8fa; --ink: #1c2530; --ours: #0f857b; --other: #8793a1 }
@media (prefers-color-scheme: dark) {
  svg { --paper: #1a2029; --ink: #e6ebf1; --ours: #5ed3c3; --other: #6d7a89 }
}
text { font: 14px system-ui, -apple-system, "Segoe UI", sans-serif; fill: var(--ink) }
.title { font-size: 16px; font-weight: 600 } .heading { font-weight: 600 } .note { opacity: .75 }
.paper { fill: var(--paper) } .ours { fill: var(--ours) } .other { fill: var(--other) }
</style>"""


def medians(page: str, system: str) -> dict[str, str]:
    """Return a system's rate for each load, as the page prints it."""
    row = dict(zip(_cells(page, "pairs a second"), _cells(page, system), strict=True))
    return {load: row[load].split()[0] for load in LOADS}


def _cells(page: str, first: str) -> list[str]:
    row = re.search(rf"^\| {re.escape(first)} \| (.+) \|$", page, re.M)
    if row is None:
        raise SystemExit(f"{RESULTS} has no row for {first}")
    return row[1].split(" | ")


def _block(x: int, y: int, load: str, figures: Mapping[str, str]) -> Iterator[str]:
    """Yield a load's name, and below it a bar for each system, on a linear scale from 0."""
    yield _text(x, y, load, "note")
    values = {system: float(figure.replace(",", "")) for system, figure in figures.items()}
    for system, value in values.items():
        y += BAR_STEP
        length = round(value / max(values.values()) * BAR_MAX, 1)
        kind = "ours" if "ticketingd" in system else "other"
        yield f'<rect x="{x}" y="{y - 13}" width="{length}" height="16" class="{kind}"/>'
        yield _text(x + length + 6, y, figures[system])


def draw(page: str) -> str:
    """Return the chart as SVG."""
    y = 34
    parts = [_text(MARGIN, y, "Pairs of lock and unlock per second, from Go, without TLS", "title")]
    for heading, systems in GROUPS.items():
        y += GROUP_STEP
        parts.append(_text(MARGIN, y, heading, "heading"))
        for column, load in enumerate(LOADS):
            figures = {system: medians(page, system)[load] for system in systems}
            parts += _block(BAR_LEFT + column * COLUMN_STEP, y, load, figures)
        for system in systems:
            y += BAR_STEP
            parts.append(_text(MARGIN, y, system.replace("`", "")))
    y += GROUP_STEP
    parts.append(_text(MARGIN, y, NOTE, "note"))
    height = y + MARGIN
    size = f'width="{WIDTH}" height="{height}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {height}">'
    return "\n".join([head, _STYLE, f'<rect {size} rx="12" class="paper"/>', *parts, "</svg>\n"])


def _text(x: float, y: int, words: str, kind: str = "label") -> str:
    return f'<text x="{x:g}" y="{y}" class="{kind}">{escape(words)}</text>'


def main(path: Path = CHART) -> int:
    """Update the chart, and return the exit code."""
    page = RESULTS.read_text("utf-8")
    drawn = draw(page)
    if path.exists() and path.read_text("utf-8") == drawn:
        return 0
    if "CI" in os.environ:
        print(f"{path.name} is out of date: run ./nox -s docs, and commit what it writes")
        return 1
    path.write_text(drawn, "utf-8")
    print(f"{path.name}: written")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
