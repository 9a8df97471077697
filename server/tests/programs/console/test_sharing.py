"""Tests the console's pages for shared keys in a real browser."""

from __future__ import annotations

from pathlib import Path
from struct import pack
from typing import Any

import pytest
import ticketing.sync
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.console.test_page import (
    SECRET,
    Opened,
    browser,
    check_form,
    patient_server,
    rows,
    secret_file,
    sync_api,
)

__all__ = ["browser", "secret_file"]

pytestmark = pytest.mark.slow
KEY = "orders/42"
NAMES = ["請求 サービス", "<img src=x>\u202e\u00adx", "שירות חיוב", "müller-café"]


def test_one_of_many_holders_is_found_and_ended(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path
) -> None:
    with (
        patient_server(program, admin_secret_file=secret_file) as server,
        PlainClient(server.address, version=5, label="importer 1;go/1") as waiter,
    ):
        clients = [ticketing.sync.connect(server.url, name=name) for name in NAMES]
        tickets = [clients[at % 4].acquire(KEY, shared=True, lease=3_600) for at in range(23)]
        tickets += [client.acquire("converter", limit=5, lease=3_600) for client in clients]
        waiter.acquire(KEY.encode(), wait_ms=c.WAIT_MS_FOREVER)
        waiter.send(c.OP_ACQUIRE_LIMITED, pack("!QIIH", 9, 600_000, 60_000, 3) + KEY.encode())
        waiter.ping()
        opened = Opened(browser, server.http_url)
        page = opened.show("keys")
        assert "23 readers" in rows(page)[KEY]
        assert "4 of at most 5" in rows(page)["converter"]
        page.screenshot(path=tmp_path / "keys.png")
        page = opened.show("keys/orders%2F42")
        names = page.locator(".holders .name").all_text_contents()
        assert names[:4] == [NAMES[0], r"<img src=x>\xe2\x80\xae\xc2\xadx", *NAMES[2:]]
        assert page.locator("table").last.locator(".shared").all_text_contents() == [
            "exclusive",
            "limit 3",
        ]
        page.get_by_role("button", name="Next").click()
        sync_api.expect(page.locator(".pager")).to_contain_text("21–23 of 23 holders")
        for width in (375, 1440):
            page.set_viewport_size({"width": width, "height": 900})
            check_form(page, has_axe=width == 1440)
            page.screenshot(path=tmp_path / f"holders-{width}.png")
        page.get_by_role("button", name=f"End ticket {tickets[21].token}").click()
        sync_api.expect(page.locator("dialog")).to_contain_text("22 other holders keep the key")
        page.get_by_label("Reason").fill("it hangs")
        page.get_by_label("Secret of an administrator").fill(SECRET)
        page.keyboard.press("Enter")
        sync_api.expect(page.locator(".pager")).to_contain_text("21–22 of 22 holders")
        assert list(rows(page)) == [str(tickets[20].token), str(tickets[22].token)]
        page.get_by_role("button", name="Previous").click()
        sync_api.expect(page.locator(".pager")).to_contain_text("1–20 of 22 holders")
        opened.close()
        for client in clients:
            client.close()
