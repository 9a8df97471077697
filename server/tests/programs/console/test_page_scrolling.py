"""Tests in a real browser that the reader of a long list keeps the place, and sees notices."""

from collections.abc import Iterator
from typing import Any

import pytest

from tests.plain_client import PlainClient
from tests.programs.console.browser_page import BrowserPage, patient_server, same_page, sync_api

pytestmark = [pytest.mark.slow, same_page]
expect = sync_api.expect


@pytest.fixture(params=[1440, 375])
def opened(
    program: list[str], browser: Any, request: pytest.FixtureRequest
) -> Iterator[BrowserPage]:
    """The first of three full pages of keys."""
    with patient_server(program) as server, PlainClient(server.address) as holder:
        for number in range(150):
            holder.hold(b"key-%03d" % number, lease_ms=3_600_000)
        shown = BrowserPage(browser, server.http_url, request.param)
        shown.show("keys")
        yield shown
        shown.close()


def test_the_notice_of_an_outage_stays_in_view(opened: BrowserPage) -> None:
    page = opened.page
    page.locator(".pager").scroll_into_view_if_needed()
    page.route("**/console/overview*", lambda route: route.abort())
    expect(page.get_by_text("The server doesn't answer.")).to_be_in_viewport(ratio=1)
    expect(page.locator(".pager")).to_be_in_viewport()
    page.unroute_all(behavior="wait")
    expect(page.locator("#notices")).to_be_empty()
    opened.problems = [text for text in opened.problems if "ERR_FAILED" not in text]


def test_another_page_is_read_from_its_first_row(opened: BrowserPage) -> None:
    page = opened.page
    for button, first in (("Next", "key-050"), ("Next", "key-100"), ("Previous", "key-050")):
        page.get_by_role("button", name=button).press("Enter")
        link = page.get_by_role("link", name=first)
        expect(link).to_be_in_viewport(ratio=1)
        page.keyboard.press("Tab")
        expect(link).to_be_focused()


def test_going_back_returns_to_the_same_row(opened: BrowserPage) -> None:
    page = opened.page
    page.get_by_role("button", name="Next").click()
    link = page.get_by_role("link", name="key-090")
    link.click()
    expect(page.locator("#view h1")).to_have_text("key-090")
    page.go_back()
    expect(link).to_be_in_viewport()
    page.reload()
    expect(page.locator(".pager")).to_contain_text("51–100 of 150")
    page.get_by_role("button", name="Previous").click()
    expect(page.locator(".pager")).to_contain_text("1–50 of 150")
