"""Tests which context variables the asyncio client's events and warnings see."""

import asyncio
from contextvars import ContextVar

import pytest
import ticketing
from ticketing._host import log
from waiting import LONG

REQUEST = ContextVar("request", default="none")


@pytest.mark.usefixtures("close_releases")
def test_a_lazy_client_reports_in_the_context_of_its_creation(server, monkeypatch):
    seen = []

    def record(kind):
        seen.append((kind, REQUEST.get()))
        REQUEST.set("an earlier callback")

    async def main():
        warnings = asyncio.Queue()

        def sink(level, text):
            record(level)
            if "dropped the ticket" in text or "has ended" in text:
                warnings.put_nowait(text)

        monkeypatch.setattr(log, "sink", sink)
        REQUEST.set("startup")
        client = ticketing.connect(server.url, lazy=True, on_event=lambda it: record(it.kind))
        REQUEST.set("first")
        async with client:
            await client.acquire("dropped")
            await warnings.get()
            ticket = await client.acquire("entered by a task that ends")
            await asyncio.create_task(ticket.__aenter__())
        await warnings.get()

    asyncio.run(asyncio.wait_for(main(), LONG))
    assert {kind for kind, _ in seen} >= {"connected", "warning"}
    assert {request for _, request in seen} == {"startup"}


def test_another_client_reports_in_the_context_that_opened_it(server):
    seen = set()

    async def main():
        client = ticketing.connect(server.url, on_event=lambda _: seen.add(REQUEST.get()))
        REQUEST.set("opening")
        async with client:
            await client.ping()

    asyncio.run(asyncio.wait_for(main(), LONG))
    assert seen == {"opening"}
