"""Draws the main page's chart from the tables of `bench/README.md`.

The chart shows a cluster under heavy and light loads, so that it includes the least favourable
workload. In CI, an outdated chart is an error instead of being rewritten.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from html import escape
from pathlib import Path

from tools.builds.environments import ROOT

RESULTS = ROOT / "bench" / "README.md"
CHART = ROOT / "docs" / "images" / "benchmark.svg"
WIDTH, MARGIN, BAR_LEFT, BAR_MAX = 620, 20, 160, 355
BAR_STEP, ROW_STEP, GROUP_STEP = 20, 25, 38
#: Each heading has rows: the first cell of a row on the benchmark page, and the chart's label.
GROUPS = {
    "Three nodes on disk, and one server in memory": (
        ("0 other locks", "50 clients, 64 requests at a time each"),
        ("100,000 other locks", "the same, while 100,000 other locks are held"),
        ("1,000,000 other locks", "the same, while a million other locks are held"),
    ),
    "Three nodes of each, on disk and with TLS": (
        ("three `ticketingd`, 1 caller, TLS", "1 client, one request at a time"),
        ("three `ticketingd`, 64 callers, TLS", "64 clients, one request at a time each"),
    ),
}
NOTES = (
    "Longer is faster. Each pair of bars has its own scale.",
    "Of Redis and its fork Valkey, the faster one is shown.",
)
_STYLE = """<style>
svg { --paper: #f6f8fa; --ink: #1c2530; --ours: #0f857b; --other: #8793a1 }
@media (prefers-color-scheme: dark) {
  svg { --paper: #1a2029; --ink: #e6ebf1; --ours: #5ed3c3; --other: #6d7a89 }
}
text { font: 14px system-ui, -apple-system, "Segoe UI", sans-serif; fill: var(--ink) }
.title { font-size: 16px; font-weight: 600 } .heading { font-weight: 600 } .note { opacity: .75 }
.paper { fill: var(--paper) } .ours { fill: var(--ours) } .other { fill: var(--other) }
</style>"""


@dataclass(frozen=True)
class Bar:
    """A server's name, and its requests per second as the page prints them."""

    name: str
    figure: str
    kind: str

    @property
    def value(self) -> float:
        """The figure as a number."""
        return float(self.figure.replace(",", ""))


def bars(page: str, title: str) -> list[Bar]:
    """Return our bar for a row of the page, and the peer's."""
    row = re.search(rf"^\| {re.escape(title)} \| (.+?) \| ([\d,.]+) / ([\d,.]+) \|", page, re.M)
    if row is None:
        raise SystemExit(f"{RESULTS} has no row for {title}")
    return [Bar("ticketingd", row[2], "ours"), Bar(row[1], row[3], "other")]


def draw(page: str) -> str:
    """Return the chart as SVG. The bars of one load share a linear scale that starts at 0."""
    y = 34
    parts = [_text(MARGIN, y, "Lock and unlock requests per second", "title")]
    for heading, loads in GROUPS.items():
        y += GROUP_STEP
        parts.append(_text(MARGIN, y, heading, "heading"))
        for load, label in loads:
            y += ROW_STEP
            parts.append(_text(MARGIN, y, label, "note"))
            row = bars(page, load)
            for bar in row:
                y += BAR_STEP
                length = round(bar.value / max(each.value for each in row) * BAR_MAX, 1)
                box = f'x="{BAR_LEFT}" y="{y - 13}" width="{length}" height="16"'
                parts += [_text(MARGIN + 14, y, bar.name), f'<rect {box} class="{bar.kind}"/>']
                parts.append(_text(BAR_LEFT + length + 8, y, bar.figure))
    y += GROUP_STEP - ROW_STEP
    for note in NOTES:
        y += BAR_STEP
        parts.append(_text(MARGIN, y, note, "note"))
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
