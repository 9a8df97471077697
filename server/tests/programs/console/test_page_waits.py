"""Tests in a real browser that the console tells troubling waits from expected ones."""

from pathlib import Path
from typing import Any

import pytest
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.console.browser_page import BrowserPage, faults, patient_server, rows, sync_api
from tests.programs.flood import acquire
from tests.programs.locks_in_use import locks_in_use
from tests.programs.old_tickets import patient_acquire, write_old_requests

pytestmark = pytest.mark.slow
expect = sync_api.expect


@pytest.mark.parametrize(
    ("key", "is_reported"), [(b"orders/42", True), (b"leader", False)], ids=["queue", "election"]
)
def test_the_headline_reports_a_long_wait(
    program: list[str], browser: Any, tmp_path: Path, key: bytes, *, is_reported: bool
) -> None:
    write_old_requests(tmp_path / "data", [patient_acquire(at, key) for at in range(2)])
    with patient_server(program, data_dir=str(tmp_path / "data"), reattach_grace="1h") as server:
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("")
        headline = page.locator("h1.health")
        expect(headline).to_contain_text("serves clients")
        expect(page.locator("td.waiters")).to_have_text("1")
        if is_reported:
            expect(headline).to_contain_text("A client has waited for over 10 minutes.")
            expect(headline).to_have_class("health warning")
        else:
            assert "waited" not in headline.inner_text()
        opened.close()


def test_a_long_held_key_is_marked(program: list[str], browser: Any, tmp_path: Path) -> None:
    held = {"orders/42": "primary", "orders/43": "holder"}
    with (
        patient_server(program, long_held_keys="*/42") as server,
        locks_in_use(server.url, held, [("standby", "orders/42"), ("waiter", "orders/43")]),
    ):
        opened = BrowserPage(browser, server.http_url)
        for view in ("", "keys"):
            page = opened.show(view)
            assert [key for key, text in rows(page).items() if "long-held" in text] == ["orders/42"]
            expect(page.locator("tr:has(.waiting)")).to_contain_text("orders/43")
        page.screenshot(path=tmp_path / "keys.png")
        page = opened.show("keys/orders%2F42")
        expect(page.locator("#view")).to_contain_text("matches --long-held-keys")
        page.screenshot(path=tmp_path / "key.png")
        opened.close()


@pytest.mark.parametrize("width", [1440, 360])
def test_a_key_whose_requests_time_out_stays_on_the_overview(
    program: list[str], browser: Any, tmp_path: Path, width: int
) -> None:
    with patient_server(program) as server, PlainClient(server.address) as client:
        opened = BrowserPage(browser, server.http_url, width)
        page = opened.show("")
        contended = page.get_by_role("table", name="Contended keys")
        assert contended.count() == 0
        for key, wait_ms in ((b"k" * c.KEY_BYTES_MAX, 1), (b"orders/42", 500)):
            client.hold(key, lease_ms=3_600_000)
            waiters = [PlainClient(server.address, client_id=2 + at) for at in range(3)]
            for waiter in waiters:
                waiter.socket.sendall(acquire(1, key, wait_ms=wait_ms))
            for waiter in waiters:
                assert waiter.read_frame()[0] == c.REPLY_TIMED_OUT
                waiter.close()
        row = contended.locator("tr", has_text="orders/42")
        expect(row.locator("[data-title='Gave up']")).to_have_text("3")
        expect(row.locator("[data-title='Waits']")).to_have_text("3")
        total = row.locator("[data-title='Total wait']").inner_text()
        assert float(total.removesuffix(" s")) >= 1.5
        expect(contended.locator("tbody tr")).to_have_count(2)
        expect(page.locator(".empty")).to_contain_text("Nobody is waiting")
        assert faults(page) == []
        assert page.evaluate("document.documentElement.scrollWidth") <= width
        page.screenshot(path=tmp_path / "overview.png", full_page=True)
        row.get_by_role("link").click()
        expect(page.locator("h1.key")).to_have_text("orders/42")
        opened.close()
