"""Tests that the console leads from its headline to a stuck ticket, and to ending it."""

from pathlib import Path
from typing import Any

import pytest

from tests.programs.console.browser_page import (
    BrowserPage,
    faults,
    patient_server,
    same_page,
    sync_api,
)
from tests.programs.console.console_api import SECRET
from tests.programs.old_tickets import keep_others_out, write_old_tickets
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
