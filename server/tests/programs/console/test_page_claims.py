"""Tests in a real browser that the console claims only what the server knows."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from ticketing_server.dispatcher.interface import Counters
from ticketing_server.table.python.counts import new_histogram
from ticketing_server.web.history import INTERVAL_S, History

from tests.plain_client import PlainClient
from tests.programs.console.browser_page import (
    BrowserPage,
    patient_server,
    same_page,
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


@same_page
@pytest.mark.parametrize(
    ("wait_s", "median", "slowest", "highest"),
    [
        (0.0005, "≤ 1 ms", "99 % within 1 ms", "≤ 1 ms"),
        (0.003, "2.5–5 ms", "99 % within 5 ms", "≤ 5 ms"),
        (0.7, "500 ms–1 s", "99 % within 1 s", "≤ 1 s"),
        (62, "1–5 min", "99 % within 5 min", "≤ 5 min"),
        (401, "> 5 min", "at least 1 % over 5 min", "> 5 min"),
    ],
)
def test_a_wait_is_shown_as_its_bucket(
    program: list[str],
    browser: Any,
    tmp_path: Path,
    wait_s: float,
    median: str,
    slowest: str,
    highest: str,
) -> None:
    history, waits = History(), new_histogram()
    history.add(0, Counters(wait={"granted": waits}))
    waits.add(int(wait_s * 1e9))
    history.add(INTERVAL_S, Counters(wait={"granted": waits}))

    def add_history(route: Any) -> None:
        answer = route.fetch()
        route.fulfill(response=answer, json=answer.json() | {"history": history.fields()})

    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        opened.page.route("**/console/overview*", add_history)
        page = opened.show("")
        figure = page.locator(".figure", has_text="Wait for a key")
        assert figure.locator(".value").text_content() == f"{median} median"
        assert figure.locator(".more").text_content() == slowest
        assert f"max {highest}" in figure.locator("figcaption").inner_text()
        page.screenshot(path=tmp_path / "wait.png")
        page.unroute_all(behavior="wait")
        opened.close()


def test_the_time_to_sync_is_a_bound_of_a_bucket(
    program: list[str], browser: Any, tmp_path: Path
) -> None:
    with (
        patient_server(program, data_dir=str(tmp_path / "data")) as server,
        PlainClient(server.address) as holder,
    ):
        holder.hold(b"orders/42")
        opened = BrowserPage(browser, server.http_url)
        opened.page.goto(f"{server.http_url}/#/cluster")
        bounds = r"(0\.1|0\.25|0\.5|1|2\.5|5|10|25|50|100) ms|1 s"
        expect(
            opened.page.locator(".facts div", has_text="Time to sync").locator("dd")
        ).to_have_text(re.compile(f"^(99 % within ({bounds})|at least 1 % over 1 s)$"))
        opened.close()


def test_a_page_of_keys_that_empties_leads_back(
    program: list[str], browser: Any, tmp_path: Path
) -> None:
    with patient_server(program) as server, ticketing.sync.connect(server.url) as client:
        tickets = [client.acquire(f"key-{number:02}", lease=3_600) for number in range(51)]
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys")
        page.get_by_role("button", name="Next").click()
        expect(page.locator(".pager")).to_contain_text("51–51 of 51")
        tickets[50].release()
        expect(page.locator(".empty")).to_contain_text("No keys are left on this page")
        page.screenshot(path=tmp_path / "empty-page.png")
        page.get_by_role("button", name="Previous").click()
        expect(page.locator("tbody tr")).to_have_count(50)
        opened.close()
