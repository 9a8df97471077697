"""Builds the site, and opens each kind of page in a browser that has no network."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from ticketing_conformance.time_scale import TIME_SCALE

from tools.builds.environments import ROOT
from tools.demo.recording import ROWS
from tools.release.source import REPOSITORY

sync_api = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")
pytest.importorskip("mkdocs", reason="mkdocs is not installed")
CHROMIUM = shutil.which("chromium")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.xdist_group("site"),  # With --dist=loadgroup, only one worker builds the site.
    pytest.mark.skipif(not (CHROMIUM and shutil.which("npm")), reason="needs chromium and npm"),
]
PATIENCE_MS = 60_000 * TIME_SCALE
KINDS = (
    "index",
    "docs/how-it-works",
    "docs/libraries",
    "docs/settings",
    "docs/deploy",
    "clients/python/index",
    "spec/version-3",
    "files/deploy--compose.yaml",
)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("site")
    command = [sys.executable, "-m", "tools.site", f"--out={folder}"]
    subprocess.run(command, cwd=ROOT, env={**os.environ, "CI": "true"}, check=True)
    return folder


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with sync_api.sync_playwright() as playwright:
        running = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield running
        running.close()


@pytest.fixture
def page(browser: Any) -> Iterator[Any]:
    """A tab that must neither raise an error nor ask for anything but files."""
    opened = browser.new_page(offline=True)
    opened.set_default_timeout(PATIENCE_MS)
    problems: list[str] = []
    opened.on("pageerror", lambda error: problems.append(str(error)))
    requested: list[str] = []
    opened.on("request", lambda request: requested.append(request.url))
    yield opened
    assert problems == []
    assert [url for url in requested if not url.startswith(("file:", "data:", "blob:"))] == []
    opened.close()


@pytest.mark.parametrize(("width", "scheme"), [(375, "dark"), (1440, "light")])
@pytest.mark.parametrize("name", KINDS)
def test_a_page_fits_and_is_accessible(
    site: Path, page: Any, name: str, width: int, scheme: str
) -> None:
    page.set_viewport_size({"width": width, "height": 900})
    page.emulate_media(color_scheme=scheme)
    page.goto((site / f"{name}.html").as_uri())
    unfinished = "pre.mermaid, #deploy-form:not(:has(input))"
    page.wait_for_function(f"!document.querySelector('{unfinished}')")
    assert page.evaluate("document.documentElement.scrollWidth") <= width
    found = axe.Axe().run(page, options={"preload": False}).response["violations"]
    serious = [one for one in found if one["impact"] in ("serious", "critical")]
    assert [(one["id"], node["html"]) for one in serious for node in one["nodes"]] == []


def test_search_works_offline(site: Path, page: Any) -> None:
    page.goto((site / "index.html").as_uri())
    page.locator(".md-search__input").press_sequentially("Redlock")
    page.locator(".md-search-result__link[href*='comparison.html']").first.wait_for()


def test_one_choice_of_language_switches_all_tabs(site: Path, page: Any) -> None:
    page.goto((site / "docs/libraries.html").as_uri())
    page.locator(".tabbed-labels label", has_text="Go").first.click()
    page.get_by_text("ErrInvalidArgument").wait_for()
    assert not page.get_by_text("asyncio.CancelledError").is_visible()


@pytest.mark.parametrize(
    "name",
    ["docs/library-reference", "docs/settings", "docs/operate/troubleshooting", "spec/FORMATS"],
)
def test_a_phone_shows_the_sentences_in_tables(site: Path, page: Any, name: str) -> None:
    page.set_viewport_size({"width": 375, "height": 900})
    page.goto((site / f"{name}.html").as_uri())
    cells = page.locator("td:visible", has_text=re.compile(r".{40}"))
    assert cells.count() > 0
    cut_off = """cells => cells
        .filter(cell => cell.getBoundingClientRect().right > innerWidth)
        .map(cell => cell.textContent)"""
    assert cells.evaluate_all(cut_off) == []


def test_the_header_links_to_the_repository(site: Path, page: Any) -> None:
    page.goto((site / "index.html").as_uri())
    link = page.locator("header").get_by_role("link", name="Source code")
    assert link.get_attribute("href") == REPOSITORY


def test_only_the_last_links_of_the_introduction_are_buttons(site: Path, page: Any) -> None:
    page.goto((site / "index.html").as_uri())
    buttons = "links => links.filter(link => getComputedStyle(link).paddingTop !== '0px').length"
    expected = page.locator(".hero div p").last.locator("a").count()
    assert page.locator(".hero p a").evaluate_all(buttons) == expected > 0


def test_the_menu_names_the_current_protocol(site: Path, page: Any) -> None:
    page.goto((site / "spec/PROTOCOL.html").as_uri())
    entry = page.locator(".md-nav--primary a.md-nav__link--active").inner_text()
    assert page.locator("h1").inner_text().split(", ")[1].startswith(entry.strip().lower())


@pytest.mark.parametrize("motion", ["no-preference", "reduce"])
def test_the_recording_starts_with_a_full_screen(page: Any, motion: str) -> None:
    page.emulate_media(reduced_motion=motion)
    page.goto((ROOT / "docs/failover.svg").as_uri())
    shown = page.evaluate("""() => {
        for (const animation of document.getAnimations()) animation.currentTime = 0;
        const box = document.querySelector("rect").getBoundingClientRect();
        return [...document.querySelectorAll("text")].filter(line => {
            const { top, bottom } = line.getBoundingClientRect();
            return top >= box.top && bottom <= box.bottom;
        }).map(line => line.textContent);
    }""")
    assert len(shown) == ROWS
    assert any("is killed" in line for line in shown)


def test_the_picture_of_the_console_can_be_taken_again(tmp_path: Path, page: Any) -> None:
    picture = tmp_path / "console.webp"
    command = [sys.executable, "-m", "tools.demo.screenshot", "--seconds=0", f"--out={picture}"]
    subprocess.run(command, cwd=ROOT, check=True)
    page.goto(picture.as_uri())
    assert page.evaluate("document.images[0].naturalWidth") > 1000
