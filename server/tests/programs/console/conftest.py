"""The fixtures that the tests of the console share."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.programs.console.console_api import SECRET


@pytest.fixture(scope="module")
def chromium() -> Iterator[Any]:
    # Imported here, because the other tests of this folder must run without a browser.
    from tests.programs.console.browser_page import CHROMIUM, sync_api

    with sync_api.sync_playwright() as playwright:
        running = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield running
        running.close()


@pytest.fixture
def browser(chromium: Any) -> Iterator[Any]:
    """The browser. Pages that a failed test leaves open are closed, or they would fail the next."""
    yield chromium
    for context in chromium.contexts:
        for page in context.pages:
            page.unroute_all(behavior="ignoreErrors")
        context.close()


@pytest.fixture
def secret_file(tmp_path: Path) -> str:
    path = tmp_path / "admin"
    path.write_text(f"ops {SECRET}\n")
    path.chmod(0o600)
    return str(path)
