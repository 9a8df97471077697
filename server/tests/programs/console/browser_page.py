"""Opens the console in a real browser. A module that imports this is skipped without one."""

import shutil
from typing import Any

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.dispatcher.interface import Counters
from ticketing_server.table.python.counts import new_histogram
from ticketing_server.web.history import INTERVAL_S, History

from tests.programs.marks import only_ticketingd
from tests.programs.servers import CONSOLE, Server

same_page = only_ticketingd("Other tests show that both servers have the same files and data.")

CHROMIUM = shutil.which("chromium")
TITLES = {
    "": "Overview",
    "keys": "Keys",
    "keys/orders%2F42": "orders/42",
    "cluster": "Cluster",
}
PATIENCE_MS = 1_000 * WAIT_S

if CHROMIUM is None:
    pytest.skip("no chromium in PATH (Debian: apt-get install chromium)", allow_module_level=True)
sync_api = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")
sync_api.expect.set_options(timeout=PATIENCE_MS)


def patient_server(program: list[str], **settings: str) -> Server:
    """Return a server that keeps the tests' silent clients connected while a browser loads."""
    return Server(program, **CONSOLE, keepalive="1h", **settings)


class BrowserPage:
    """A browser page and the errors that occurred on it."""

    def __init__(self, browser: Any, url: str, width: int = 1440, scheme: str = "light") -> None:
        self.context = browser.new_context(
            viewport={"width": width, "height": 900}, color_scheme=scheme
        )
        self.context.set_default_timeout(PATIENCE_MS)
        self.page = self.context.new_page()
        self.problems: list[str] = []
        self.requested: set[str] = set()
        self.page.on("console", lambda message: self.problems.append(message.text))
        self.page.on("pageerror", lambda error: self.problems.append(str(error)))
        self.page.on("request", lambda request: self.requested.add(request.url))
        self.url = url

    def show(self, view: str) -> Any:
        """Open a view, wait until it has data, and return the page."""
        self.page.goto(f"{self.url}/#/{view}")
        title = TITLES[view]
        self.page.wait_for_function("title => document.title === `${title} · Ticketing`", arg=title)
        return self.page

    def pretend_wait(self, wait_s: float) -> None:
        """Give the overview a history in which one client has waited this long."""
        history, waits = History(), new_histogram()
        history.add(0, Counters(wait={"granted": waits}))
        waits.add(int(wait_s * 1e9))
        history.add(INTERVAL_S, Counters(wait={"granted": waits}))

        def add_history(route: Any) -> None:
            answer = route.fetch()
            route.fulfill(response=answer, json=answer.json() | {"history": history.fields()})

        self.page.route("**/console/overview*", add_history)

    def close(self) -> None:
        assert self.problems == []
        assert all(url.startswith(self.url) for url in self.requested)
        self.context.close()


def rows(page: Any) -> dict[str, str]:
    """Return the text of each row in the first table, indexed by key."""
    script = "rows => rows.map(row => [row.dataset.key, row.innerText.replace(/\\s+/g, ' ')])"
    return dict(page.locator("table").first.locator("tbody tr").evaluate_all(script))


def faults(page: Any) -> list[str]:
    """Return the accessibility violations that axe rates as serious or critical."""
    found = axe.Axe().run(page).response["violations"]
    return [
        f"{fault['id']}: {node['html']}"
        for fault in found
        if fault["impact"] in ("serious", "critical")
        for node in fault["nodes"]
    ]
