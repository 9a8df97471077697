"""Tests the layout of the report's pages in a browser, with made-up results."""

import shutil

import pytest
from ticketing_conformance.adapters.languages import load_languages
from ticketing_conformance.report.files import write_report
from ticketing_conformance.report.scope import Scope
from ticketing_conformance.report.summary import Report
from ticketing_conformance.results import Result, StreamText
from ticketing_conformance.streams import the_spec
from ticketing_conformance.suites.golden import Transcript
from ticketing_spec.codec import encode

pytestmark = pytest.mark.slow

SQUEEZED_CELLS = """() => [...document.querySelectorAll("td")]
    .filter((cell) => cell.innerText.length > 20 && cell.clientWidth < 120)
    .map((cell) => cell.innerText)"""
LABELLED = """(cells) => cells.map((cell) =>
    getComputedStyle(cell, "::before").content.replaceAll('"', "").trim() + " " + cell.innerText)"""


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
    """A report in which one test passed and one failed for each requirement.

    All clients also sent the golden bytes of one scenario, and passed a case of the other suites.
    """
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
    golden = Transcript("single-key", (bytes.fromhex(sent),), (b"",))
    languages = {name: entry.language for name, entry in load_languages().items()}
    results += [
        Result("identity/single-key", "identity", f"{name}-sync", "passed", digest=golden.digest)
        for name in languages
    ]
    results += [
        Result(f"{suite}/a", suite, f"{name}-sync", "passed")
        for suite in ("vectors", "behaviour", "hostile", "faults", "lockstep")
        for name in languages
    ]
    scope = Scope(languages=languages, started=list(languages), golden={"single-key": golden})
    written = tmp_path_factory.mktemp("report")
    write_report(Report(results, [], {}, {}, scope), written)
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


@pytest.mark.parametrize("width", [375, 390, 768, 1280])
@pytest.mark.parametrize("name", ["index.html", "failure-*.html"])
def test_no_table_of_results_or_bytes_scrolls_sideways(page, folder, name, width):
    (file,) = folder.glob(name)
    page.set_viewport_size({"width": width, "height": 800})
    page.goto(file.as_uri())
    hidden = "(all) => all.map((box) => box.scrollWidth - box.clientWidth)"
    assert set(page.eval_on_selector_all(".scroll:has(.results, .bytes, .stream)", hidden)) == {0}


def test_on_a_phone_each_mark_names_its_client_and_each_number_its_suite(page, folder):
    page.set_viewport_size({"width": 375, "height": 800})
    page.goto((folder / "index.html").as_uri())
    marks = page.eval_on_selector_all(".bytes td.passed", LABELLED)
    assert marks[:3] == ["Python ✓", "JavaScript ✓", "Go ✓"]
    numbers = page.eval_on_selector_all(".results td.passed", LABELLED)
    assert numbers[:2] == ["vectors 1", "identity 1"]


def test_a_test_that_did_not_run_has_not_passed(page, tmp_path):
    place = "server/tests/test_auth.py::test_every_secret"
    write_report(Report([], [], {}, {}, Scope(), elsewhere={"REQ-HELLO-CONSTANT": place}), tmp_path)
    page.goto((tmp_path / "index.html").as_uri())
    heads = page.locator(".requirements th").all_text_contents()
    cells = page.locator("tr", has_text=place).locator("td").all_text_contents()
    row = dict(zip(heads, cells, strict=True))
    assert row["tests that passed"] == "none in this run"
    assert row["text"].endswith(f"Tested outside this run: {place}")
    assert "tested outside this run: server/" in (tmp_path / "report.md").read_text("utf-8")
