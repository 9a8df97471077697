"""Tests in a real browser that the console's long values stay in their places."""

from pathlib import Path
from typing import Any

import pytest

from tests.programs.console.browser_page import BrowserPage, patient_server, same_page
from tests.programs.locks_in_use import locks_in_use

pytestmark = [pytest.mark.slow, same_page]

WIDTHS = (1440, 1100, 768)
WIDEST_DURATION_S = 58 * 60 + 58
LINES_OF_LEGENDS = """legends => legends.map(legend => {
    const [mark, word] = [...legend.childNodes].slice(-2).map(node => {
        const range = document.createRange();
        range.selectNode(node);
        return range.getClientRects()[0];
    });
    return [legend.textContent.trim(), mark.top < word.bottom && word.top < mark.bottom];
})"""
OVERFLOWING = """cells => cells
    .filter(cell => cell.scrollWidth > cell.clientWidth)
    .map(cell => cell.textContent)"""


def test_a_mark_stays_on_the_line_of_its_word(program: list[str], browser: Any) -> None:
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        opened.pretend_wait(0.7)
        page = opened.show("")
        for width in range(1025, 1300, 25):
            page.set_viewport_size({"width": width, "height": 900})
            found = page.locator(".value small:has(.mark)").evaluate_all(LINES_OF_LEGENDS)
            assert dict(found) == {"per second": True, "median": True}, width
        page.unroute_all(behavior="wait")
        opened.close()


def test_a_long_time_stays_in_its_column(program: list[str], browser: Any, tmp_path: Path) -> None:
    def lengthen(route: Any) -> None:
        answer = route.fetch()
        data = answer.json()
        (row,) = data["keys"]
        row["waited_s"] = row["ticket"]["held_s"] = row["ticket"]["left_s"] = WIDEST_DURATION_S
        route.fulfill(response=answer, json=data)

    with (
        patient_server(program) as server,
        locks_in_use(server.url, {"orders/42": "holder"}, [("waiter", "orders/42")]),
    ):
        opened = BrowserPage(browser, server.http_url)
        opened.page.route("**/console/keys*", lengthen)
        page = opened.show("keys")
        assert page.locator("td[data-title='Oldest wait']").text_content() == "≥ 58 min 58 s"
        for width in WIDTHS:
            page.set_viewport_size({"width": width, "height": 900})
            page.screenshot(path=tmp_path / f"keys-{width}.png")
            assert page.locator("th, td").evaluate_all(OVERFLOWING) == [], width
            key, holder = (page.locator("th").nth(at).bounding_box()["width"] for at in (0, 1))
            assert key > holder, width
        page.unroute_all(behavior="wait")
        opened.close()
