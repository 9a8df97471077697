"""Opens the Deploy page in a browser, and builds ticketingd."""

import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from containers import START_TIMEOUT_S, TICKETINGD, local_program
from form import PAGE, Form


@pytest.fixture(scope="session")
def daemon() -> Path:
    return local_program(TICKETINGD)


@pytest.fixture(scope="module")
def context() -> Iterator[Any]:
    sync_api = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
    if (chromium := shutil.which("chromium")) is None:
        pytest.skip("chromium is missing, which `./nox -s toolchains` installs")
    with sync_api.sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
        opened = browser.new_context(permissions=["clipboard-read", "clipboard-write"])
        opened.set_default_timeout(START_TIMEOUT_S * 1_000)
        yield opened
        browser.close()


@pytest.fixture
def form(
    context: Any, daemon: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Form]:
    """The page. In `tmp_path`, the tests' own environment stands in for the page's first step."""
    (tmp_path / "venv").symlink_to(sys.prefix)
    (built := tmp_path / "programs/bin").mkdir(parents=True)
    (built / TICKETINGD).symlink_to(daemon)
    monkeypatch.setenv("PATH", str(built), prepend=os.pathsep)
    opened = Form(context)
    yield opened
    assert opened.page.url.partition("#")[0] == PAGE.as_uri()
    assert opened.page.locator("img").count() == 0
    opened.page.close()
    assert opened.problems == []
