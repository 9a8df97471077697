"""Tests the animated SVG recording of a demo."""

import re
from xml.etree import ElementTree

import pytest

from tools.demo.recording import END_S, ROW_PX, ROWS, START_S, Line, picture


def moves(svg: str) -> list[tuple[float, int]]:
    """Return each step of the animation: its time in percent, and the rows scrolled off the top."""
    found = re.findall(r"([\d.]+)% \{ transform: translateY\((-?\d+)px\) \}", svg)
    return [(float(share), -int(px) // ROW_PX) for share, px in found]


def test_starts_full_and_later_lines_appear_when_they_were_printed() -> None:
    first_screen = [Line(5.0, "early")] * ROWS
    svg = picture([*first_screen, Line(6.0, "one"), Line(9.0, "a < b", event=True)], "a title")

    assert "a < b" in [element.text for element in ElementTree.fromstring(svg).iter()]
    whole_s = START_S + 4 + END_S
    assert moves(svg) == [
        (0.0, 0),
        (pytest.approx(100 * (START_S + 1) / whole_s, abs=0.01), 1),
        (pytest.approx(100 * (START_S + 4) / whole_s, abs=0.01), 2),
    ]


def test_a_recording_that_fits_never_scrolls() -> None:
    assert {rows for _, rows in moves(picture([Line(1.0, "one"), Line(2.0, "two")], ""))} == {0}
