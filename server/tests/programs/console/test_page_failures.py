"""Tests in a real browser what the console shows if a request fails."""

from pathlib import Path
from typing import Any

import pytest
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.console.browser_page import BrowserPage, patient_server, same_page, sync_api
from tests.programs.console.console_api import SECRET
from tests.programs.flood import acquire, release
from tests.programs.servers import gauge

pytestmark = [pytest.mark.slow, same_page]
expect = sync_api.expect


def test_a_click_during_an_outage_shows_no_other_view(
    program: list[str], browser: Any, tmp_path: Path
) -> None:
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys")
        page.route("**/console/overview*", lambda route: route.abort())
        notices = page.locator("#notices")
        expect(notices).to_contain_text("What you see is")
        page.get_by_role("link", name="Overview").click()
        expect(page.locator("#view")).to_be_empty()
        expect(page.locator("#search")).to_be_hidden()
        expect(page.locator("[aria-current]")).to_have_text("Overview")
        expect(page).to_have_title("Overview · Ticketing")
        expect(notices).to_have_text("The server doesn't answer.")
        page.screenshot(path=tmp_path / "outage.png")
        page.unroute_all(behavior="wait")
        expect(page.locator("h1.health")).to_be_visible()
        opened.problems = [text for text in opened.problems if "ERR_FAILED" not in text]
        opened.close()


def test_a_key_that_is_too_long_shows_no_other_key(program: list[str], browser: Any) -> None:
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys/orders%2F42")
        page.goto(f"{server.http_url}/#/keys/{'k' * (c.KEY_BYTES_MAX + 1)}")
        expect(page.locator("#view")).to_be_empty()
        expect(page.locator("#notices")).to_have_text("A key has 1 to 128 bytes (got 129).")
        assert "orders/42" not in page.title()
        opened.problems = [text for text in opened.problems if "400" not in text]
        opened.close()


@pytest.mark.parametrize(
    ("holders", "now"), [(1, "worker-2 holds orders/42 now."), (0, "Nobody holds orders/42 now.")]
)
def test_a_ticket_that_ends_during_the_dialog_is_explained(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path, holders: int, now: str
) -> None:
    with (
        patient_server(program, admin_secret_file=secret_file) as server,
        PlainClient(server.address, label="worker-1;go/1") as first,
        PlainClient(server.address, label="worker-2;go/1", client_id=2) as second,
    ):
        token = first.hold(b"orders/42", lease_ms=3_600_000)
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys/orders%2F42")
        page.get_by_role("button", name="End ticket").click()
        first.execute([release(2, token, b"orders/42")])
        second.execute([acquire(1, b"orders/42")] * holders)
        page.get_by_label("Reason").fill("it hangs")
        page.get_by_label("Secret").fill(SECRET)
        page.keyboard.press("Enter")
        expect(page.get_by_role("alert")).to_have_text(
            f"The ticket of worker-1 had already ended, so nothing has changed. {now}"
        )
        page.screenshot(path=tmp_path / "refused.png")
        assert gauge(server, "tickets") == holders
        opened.problems = [text for text in opened.problems if "404" not in text]
        opened.close()
