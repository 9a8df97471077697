"""Takes the picture of the console that the docs show.

It starts three nodes, keeps clients queuing until the charts have data, and opens the leader's
console in Chromium.
"""

import argparse
import asyncio
import base64
import logging
import random
import shutil
import sys
from pathlib import Path
from typing import NamedTuple

import ticketing
from playwright.async_api import async_playwright
from ticketing_server.testing import running_cluster

from tools.builds.environments import ROOT

PICTURE = ROOT / "docs" / "images" / "console.webp"
WIDTH_PX = 1280
SCALE = 1.25
"""The picture's pixels per CSS pixel, so that the text is sharp on dense screens."""


class Job(NamedTuple):
    """Clients that take turns with a key."""

    name: str
    clients: int
    key: str
    hold_s: float
    """The average time for which a client holds the key."""
    limit: int | None = None


JOBS = (
    Job("checkout", 8, "orders/42", 0.05),
    Job("encoder", 8, "video/encoders", 2.0, limit=3),
    Job("billing", 4, "invoices/next-number", 0.1),
    Job("reports", 2, "reports/nightly", 600.0),
)


async def work(url: str, job: Job, number: int) -> None:
    """Repeatedly acquire the job's key, hold it and release it."""
    async with ticketing.connect(url, name=f"{job.name}-{number}", connect_for=30) as client:
        while True:
            async with client.acquire(job.key, limit=job.limit):
                await asyncio.sleep(job.hold_s * random.uniform(0.2, 1.8))


async def photograph(chromium: str, console_url: str) -> bytes:
    """Return the console's overview as a WebP image."""
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=chromium)
        page = await browser.new_page(viewport={"width": WIDTH_PX, "height": 900})
        await page.goto(console_url)
        await page.get_by_text("Longest wait").wait_for()
        height = await page.evaluate("document.body.offsetHeight")
        await page.set_viewport_size({"width": WIDTH_PX, "height": height})
        clip = {"x": 0, "y": 0, "width": WIDTH_PX, "height": height, "scale": SCALE}
        # Playwright's own screenshots are PNG or JPEG, which are larger.
        session = await page.context.new_cdp_session(page)
        options = {"format": "webp", "quality": 80, "clip": clip}
        return base64.b64decode((await session.send("Page.captureScreenshot", options))["data"])


async def busy_console(chromium: str, url: str, console_url: str, seconds: float) -> bytes:
    """Return a picture of the console after the jobs have run for `seconds`."""
    async with asyncio.TaskGroup() as group:
        workers = [
            group.create_task(work(url, job, number))
            for job in JOBS
            for number in range(1, job.clients + 1)
        ]
        await asyncio.sleep(seconds)
        picture = await photograph(chromium, console_url)
        for worker in workers:
            worker.cancel()
    return picture


def main() -> int:
    """Write the picture, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, default=PICTURE, help="the file to write")
    parser.add_argument(
        "--seconds", type=float, default=70, help="how long the clients run first (default 70)"
    )
    options = parser.parse_args()
    chromium = shutil.which("chromium")
    if chromium is None:
        parser.error("chromium is not installed: run ./nox -s toolchains")
    logging.basicConfig(level=logging.ERROR)
    with running_cluster() as cluster:
        console_url = cluster.nodes[cluster.leader()].http_url
        picture = asyncio.run(busy_console(chromium, cluster.url, console_url, options.seconds))
    options.out.write_bytes(picture)
    print(f"wrote {options.out}, {len(picture):,} bytes")
    return 0


if __name__ == "__main__":
    sys.exit(main())
