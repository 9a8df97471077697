"""Creates an animated SVG image that replays terminal output, for use in documentation."""

from dataclasses import dataclass
from xml.sax.saxutils import escape

ROWS = 16
"""The number of lines that are visible at a time. Older lines scroll off the top."""
ROW_PX = 19
COLUMN_PX = 7.25
MARGIN_PX = 14
START_S = 3.0
"""How long the first lines stay visible before the text starts to scroll."""
END_S = 4.0
"""How long the last lines stay visible before the animation restarts."""

_EVENT = ' class="event"'
_STYLE = """\
text {{ font: 12px ui-monospace, SFMono-Regular, Menlo, Consolas, monospace; white-space: pre; fill: #24292f }}
rect {{ fill: #f6f8fa; stroke: #d0d7de }}
.event {{ fill: #bc4c00; font-weight: 600 }}
.rows {{ animation: scroll {seconds:.1f}s step-end infinite }}
@keyframes scroll {{ {frames} }}
@media (prefers-reduced-motion: reduce) {{ .rows {{ animation: none }} }}
@media (prefers-color-scheme: dark) {{
  text {{ fill: #e6edf3 }} rect {{ fill: #161b22; stroke: #30363d }} .event {{ fill: #ffa657 }}
}}"""  # noqa: E501


@dataclass(frozen=True)
class Line:
    """A timestamped line of output."""

    at_s: float
    """The time in seconds since the recording started."""
    text: str
    event: bool = False
    """Whether the line is highlighted."""


def picture(lines: list[Line], title: str) -> str:
    """Return an SVG image that replays the lines at their original speed.

    The image starts with the first ROWS lines, which are also what a viewer without animation
    shows. Each later line scrolls the text up by one row.
    """
    began_s = lines[:ROWS][-1].at_s - START_S
    seconds = lines[-1].at_s - began_s + END_S
    frames = [
        f"{100 * at_s / seconds:.2f}% {{ transform: translateY({-scrolled * ROW_PX}px) }}"
        for scrolled, at_s in enumerate((0.0, *(line.at_s - began_s for line in lines[ROWS:])))
    ]
    rows = [
        f'<text x="{MARGIN_PX}" y="{number * ROW_PX - 5}"{_EVENT if line.event else ""}>'
        f"{escape(line.text)}</text>"
        for number, line in enumerate(lines, 1)
    ]
    width = round(max(len(line.text) for line in lines) * COLUMN_PX + 2 * MARGIN_PX)
    height = ROWS * ROW_PX
    style = _STYLE.format(seconds=seconds, frames=" ".join(frames))
    return "\n".join(
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height + MARGIN_PX}">',
            f"<title>{escape(title)}</title>",
            f"<style>{style}</style>",
            f'<rect x=".5" y=".5" width="{width - 1}" height="{height + MARGIN_PX - 1}" rx="6"/>',
            f'<svg y="{MARGIN_PX // 2}" width="{width}" height="{height}">',
            '<g class="rows">',
            *rows,
            "</g></svg></svg>",
            "",
        )
    )
