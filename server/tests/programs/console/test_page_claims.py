"""Tests in a real browser that the console claims only what the server knows."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.programs.console.browser_page import (
    BrowserPage,
    sync_api,
)
from tests.programs.servers import CONSOLE, running_cluster

pytestmark = pytest.mark.slow
expect = sync_api.expect


def test_shut_down_says_if_it_stops_the_cluster(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path
) -> None:
    with running_cluster(program, **CONSOLE, admin_secret_file=secret_file) as cluster:
        leader = cluster.leader(unanimous=True)
        opened = BrowserPage(browser, cluster.nodes[leader].http_url)
        page = opened.show("cluster")
        expect(page.locator("#view h1")).to_contain_text("All 3 nodes are up")
        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="Shut down").click()
        expect(dialog).to_contain_text("Clients go on with the other nodes.")
        page.get_by_label("Reason").fill("new kernel")
        # The node fails while the dialog is open.
        cluster.kill((leader + 1) % 3)
        expect(dialog).to_contain_text("This stops the cluster")
        expect(dialog).not_to_contain_text("Clients go on")
        expect(page.get_by_label("Reason")).to_have_value("new kernel")
        dialog.get_by_role("button", name="Cancel").click()
        page.get_by_role("button", name="Shut down").click()
        expect(dialog).to_contain_text("It needs 2 of its 3 nodes, and only 1 would be left.")
        page.screenshot(path=tmp_path / "shut-down.png")
        opened.close()
