"""Tests the layout of the report's pages in a browser, with made-up results."""

import shutil

import pytest
from ticketing_conformance.report.files import write_report
from ticketing_conformance.report.scope import Scope
from ticketing_conformance.report.summary import Report
from ticketing_conformance.results import Result, StreamText
from ticketing_conformance.streams import the_spec
from ticketing_spec.codec import encode

pytestmark = pytest.mark.slow

SQUEEZED_CELLS = """() => [...document.querySelectorAll("td")]
    .filter((cell) => cell.innerText.length > 20 && cell.clientWidth < 120)
    .map((cell) => cell.innerText)"""


@pytest.fixture(scope="module")
def page():
    sync_api = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
    if (chromium := shutil.which("chromium")) is None:
        pytest.skip("chromium is missing, which `./nox -s toolchains` installs")
    with sync_api.sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
        yield browser.new_page()
        browser.close()


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A report in which one test passed and one failed for each requirement."""
    fields = {"request_id": 1, "wait_ms": 0, "lease_ms": 5, "key": b"orders/42"}
    sent = encode(the_spec(), "client", "acquire", fields).hex()
    streams = [StreamText("p", 1, "up", sent), StreamText("p", 2, "up", sent, expected_hex=sent)]
    named = [known.id for known, _ in Report([], [], {}, {}, Scope()).coverage]
    results = [
        Result(test_id, "behaviour", "go-sync", outcome, requirements=named, streams=streams)
        for test_id, outcome in (
            ("behaviour/a_held_ticket_is_renewed", "passed"),
            ("behaviour/a_lost_ticket_is_reported", "failed"),
        )
    ]
    written = tmp_path_factory.mktemp("report")
    write_report(Report(results, [], {}, {}, Scope()), written)
    return written


@pytest.mark.parametrize("width", [375, 768, 1280])
@pytest.mark.parametrize("name", ["index.html", "failure-*.html"])
def test_each_table_leaves_room_for_whole_words(page, folder, name, width):
    (file,) = folder.glob(name)
    page.set_viewport_size({"width": width, "height": 800})
    page.goto(file.as_uri())
    page.eval_on_selector_all("details", "(all) => all.forEach((it) => { it.open = true; })")
    assert page.locator(".requirements td, .stream td").count() > 0
    assert page.evaluate(SQUEEZED_CELLS)[:3] == []
    assert page.evaluate("document.documentElement.scrollWidth") <= width
