"""Tests in a real browser that the console claims only what the server knows."""

import re
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from ticketing_conformance.polling import eventually

from tests.plain_client import PlainClient
from tests.programs.console.browser_page import (
    BrowserPage,
    patient_server,
    same_page,
    sync_api,
)
from tests.programs.console.console_api import SECRET, post
from tests.programs.locks_in_use import locks_in_use
from tests.programs.old_tickets import keep_others_out, write_old_tickets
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
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        opened.pretend_wait(wait_s)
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


@same_page
def test_a_refusal_dims_the_old_data(program: list[str], browser: Any, tmp_path: Path) -> None:
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("")
        page.route("**/console/overview*", lambda route: route.fulfill(status=403, body="Refused."))
        expect(page.locator("#notices")).to_contain_text("Refused. What you see is")
        expect(page.locator("#view")).to_have_css("opacity", "0.45")
        page.screenshot(path=tmp_path / "refused.png")
        page.unroute_all(behavior="wait")
        expect(page.locator("#view")).to_have_css("opacity", "1")
        opened.problems = [text for text in opened.problems if "403" not in text]
        opened.close()


def submit_end_ticket(page: Any, secret: str) -> None:
    page.get_by_role("button", name="End ticket").click()
    page.get_by_label("Reason").fill("it hangs")
    page.get_by_label("Secret").fill(secret)
    page.keyboard.press("Enter")


@same_page
def test_a_secret_that_no_header_can_carry_is_wrong(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path
) -> None:
    with (
        patient_server(program, admin_secret_file=secret_file) as server,
        PlainClient(server.address) as holder,
    ):
        holder.hold(b"orders/42")
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys/orders%2F42")
        submit_end_ticket(page, f"“{SECRET}”")
        expect(page.get_by_role("alert")).to_contain_text("This secret is wrong")
        page.screenshot(path=tmp_path / "secret.png")
        opened.close()


@same_page
def test_a_token_that_no_header_can_carry_is_wrong(
    program: list[str], browser: Any, tmp_path: Path
) -> None:
    (token := tmp_path / "token").write_text("0123456789abcdef")
    with patient_server(program, http_token_file=str(token)) as server:
        opened = BrowserPage(browser, server.http_url)
        opened.page.goto(server.http_url)
        opened.page.get_by_label("Token").fill("пароль")
        opened.page.keyboard.press("Enter")
        expect(opened.page.locator("#notices")).to_have_text("This token is wrong.")
        opened.problems = [text for text in opened.problems if "401" not in text]
        opened.close()


@same_page
@pytest.mark.parametrize(
    ("secret", "outcome"),
    [(SECRET, "The ticket for orders/42 has ended."), ("not-the-secret", "“End ticket” failed.")],
    ids=["succeeds", "fails"],
)
def test_closing_a_pending_action_says_that_it_may_take_effect(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path, secret: str, outcome: str
) -> None:
    with (
        patient_server(program, admin_secret_file=secret_file) as server,
        PlainClient(server.address) as holder,
    ):
        holder.hold(b"orders/42")
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys/orders%2F42")
        pending: list[Any] = []
        page.route("**/console/release*", lambda route: pending.append(route))
        submit_end_ticket(page, secret)
        dialog, notices = page.get_by_role("dialog"), page.locator("#notices")
        expect(dialog).to_contain_text("even if you close this dialog")
        page.screenshot(path=tmp_path / "pending.png")
        dialog.get_by_role("button", name="Close").click()
        expect(notices).to_contain_text("may still take effect")
        page.screenshot(path=tmp_path / "closed.png")
        # The late answer must leave the next dialog open.
        page.get_by_role("button", name="End ticket").click()
        pending[0].continue_()
        expect(notices).to_contain_text(outcome)
        expect(notices).not_to_contain_text("may still take effect")
        expect(dialog).to_be_visible()
        opened.problems = [text for text in opened.problems if "401" not in text]
        opened.close()


@same_page
def test_an_action_without_an_answer_may_have_taken_effect(
    program: list[str], browser: Any, secret_file: str
) -> None:
    with (
        patient_server(program, admin_secret_file=secret_file) as server,
        PlainClient(server.address) as holder,
    ):
        holder.hold(b"orders/42")
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys/orders%2F42")
        page.route("**/console/release*", lambda route: route.abort())
        submit_end_ticket(page, SECRET)
        expect(page.get_by_role("alert")).to_contain_text("may or may not have taken effect")
        opened.problems = [text for text in opened.problems if "ERR_FAILED" not in text]
        opened.close()


@same_page
def test_a_wait_is_a_lower_bound_after_a_change_of_leader(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path
) -> None:
    with (
        running_cluster(program, **CONSOLE, admin_secret_file=secret_file) as cluster,
        locks_in_use(cluster.url, {"orders/42": "holder"}, [("waiter", "orders/42")]),
    ):
        old = cluster.leader(unanimous=True)
        assert post(cluster.nodes[old], "transfer", reason="a test")[0] == 200
        eventually(lambda: cluster.leader(unanimous=True) != old, "another node leads")
        opened = BrowserPage(browser, cluster.leading().http_url)
        page = opened.show("")
        expect(page.locator(".foot")).to_contain_text("waiter has been waiting for at least")
        assert page.locator("td[data-title='Oldest wait']").inner_text().startswith("≥ ")
        assert page.locator("td[data-title='Held for']").inner_text().startswith("≥ ")
        # The figure has upper bounds, which are false for the whole wait.
        expect(page.locator(".figure", has_text="Wait for a key")).to_contain_text(
            "since the last reconnection"
        )
        page.screenshot(path=tmp_path / "overview.png")
        page = opened.show("keys/orders%2F42")
        expect(page.locator("td[data-title='Waiting for']")).to_contain_text("≥ ")
        for width in (1440, 375):
            page.set_viewport_size({"width": width, "height": 900})
            page.screenshot(path=tmp_path / f"queue-{width}.png")
        opened.close()


@same_page
def test_a_hold_is_a_lower_bound_after_a_restart(
    program: list[str], browser: Any, tmp_path: Path
) -> None:
    tokens = write_old_tickets(tmp_path / "data", b"orders/42")
    with (
        patient_server(program, data_dir=str(tmp_path / "data")) as server,
        keep_others_out(server, tokens),
    ):
        opened = BrowserPage(browser, server.http_url)
        for view in ("", "keys"):
            expect(opened.show(view).locator("td[data-title='Held for']")).to_contain_text("≥ 1 h")
        page = opened.show("keys/orders%2F42")
        expect(page.locator(".facts div", has_text="Held for")).to_contain_text("≥ 1 h")
        opened.close()


@same_page
@pytest.mark.parametrize("is_durable", [False, True], ids=["memory", "durable"])
def test_a_shared_hold_is_exact_only_in_memory_mode(
    program: list[str], browser: Any, tmp_path: Path, *, is_durable: bool
) -> None:
    settings = {"data_dir": str(tmp_path / "data")} if is_durable else {}
    with (
        patient_server(program, **settings) as server,
        ticketing.sync.connect(server.url) as client,
        client.acquire("orders/42", shared=True),
    ):
        opened = BrowserPage(browser, server.http_url)
        held = opened.show("keys/orders%2F42").locator("td[data-title='Held for']")
        assert held.inner_text().startswith("≥ ") == is_durable
        opened.close()
