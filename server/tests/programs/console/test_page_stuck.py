"""Tests that the console leads from its headline to a stuck ticket, and to ending it."""

from pathlib import Path
from typing import Any

import pytest

from tests.plain_client import PlainClient
from tests.programs.console.browser_page import (
    BrowserPage,
    faults,
    patient_server,
    same_page,
    sync_api,
)
from tests.programs.console.console_api import SECRET, get
from tests.programs.flood import share
from tests.programs.old_tickets import (
    keep_others_out,
    patient_acquire,
    renewal,
    write_old_requests,
    write_old_tickets,
)
from tests.programs.servers import gauge

pytestmark = [pytest.mark.slow, same_page]
EVIL_KEY = "<img src=x onerror=document.title='owned'>"


@pytest.mark.parametrize("width", [1440, 360])
def test_a_stuck_ticket_is_ended_from_the_overview(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path, width: int
) -> None:
    tokens = write_old_tickets(tmp_path / "data", EVIL_KEY.encode(), b"k" * 128)
    settings = {"data_dir": str(tmp_path / "data"), "admin_secret_file": secret_file}
    with patient_server(program, **settings) as server, keep_others_out(server, tokens):
        shown = BrowserPage(browser, f"http://{server.values('http-listen')[0]}", width)
        page = shown.show("")
        sync_api.expect(page.locator("h1.health.warning")).to_contain_text("2 tickets are stuck.")
        assert faults(page) == []
        assert page.evaluate("document.documentElement.scrollWidth") <= width
        page.get_by_role("button", name=f"End ticket {tokens[b'k' * 128]}", exact=True).click()
        page.get_by_label("Reason").fill("it hangs")
        page.get_by_label("Secret of an administrator").fill(SECRET)
        page.get_by_role("button", name="End ticket", exact=True).click()
        sync_api.expect(page.locator("h1.health.warning")).to_contain_text("1 ticket is stuck.")
        assert gauge(server, "tickets") == 1
        page.get_by_role("link", name=EVIL_KEY).click()
        sync_api.expect(page.locator(".holder .tag.bad")).to_have_text("stuck")
        shown.close()


@pytest.mark.parametrize("width", [1440, 360])
def test_no_single_holder_of_a_semaphore_is_blamed(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path, width: int
) -> None:
    write_old_requests(tmp_path / "data", [patient_acquire(at, b"orders/42", 3) for at in range(3)])
    settings = {"data_dir": str(tmp_path / "data"), "admin_secret_file": secret_file}
    with patient_server(program, **settings) as server, PlainClient(server.address) as client:
        client.execute([share(1, b"orders/42", 3)])
        holders = get(server, "key", key="orders/42")["holders"]
        client.execute(renewal(int(holder["token"]), b"orders/42") for holder in holders)
        shown = BrowserPage(browser, server.http_url, width)
        page = shown.show("")
        stuck = page.get_by_role("table", name="Stuck tickets")
        sync_api.expect(stuck).to_be_visible()
        assert stuck.get_by_role("button").count() == 0
        assert stuck.locator(".client").count() == 0
        assert "shared" in stuck.inner_text()
        assert faults(page) == []
        page.screenshot(path=tmp_path / "overview.png")
        stuck.get_by_role("link", name="All 3 holders").click()
        sync_api.expect(page.get_by_role("button", name="End ticket")).to_have_count(3)
        sync_api.expect(page.locator(".holders .head")).to_contain_text("stuck")
        assert "stuck" not in page.locator(".holders table").inner_text()
        assert "can't tell which" in page.locator(".holders").inner_text()
        page.screenshot(path=tmp_path / "holders.png")
        assert "stuck" in shown.show("keys").locator("td.main").inner_text()
        shown.close()


def test_a_stuck_holder_is_not_said_to_be_alive_or_in_the_way(
    program: list[str], browser: Any, tmp_path: Path
) -> None:
    tokens = write_old_tickets(tmp_path / "data", b"orders/42")
    with patient_server(program, data_dir=str(tmp_path / "data")) as server:
        keep_others_out(server, tokens).close()
        shown = BrowserPage(browser, server.http_url)
        for view in ("", "keys/orders%2F42"):
            text = shown.show(view).locator("#view").inner_text()
            assert "disconnected" in text
            assert "renews" not in text
            assert "keeps others out" not in text
            assert "Requests have failed" in text
        shown.close()
