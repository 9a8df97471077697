"""Tries a connection with both the asyncio API and the blocking API."""

import asyncio
import time

import pytest
import ticketing
from waiting import LONG, run


async def use(url: str, **options: object) -> None:
    """Acquire and release a ticket with both the asyncio and blocking APIs."""
    async with (
        ticketing.connect(url, **options) as client,  # type: ignore[arg-type]
        client.acquire("k", wait_timeout=LONG),
    ):
        pass
    await asyncio.to_thread(use_sync, url, **options)


def use_sync(url: str, **options: object) -> None:
    with (
        ticketing.sync.connect(url, **options) as client,  # type: ignore[arg-type]
        client.acquire("k", wait_timeout=LONG),
    ):
        pass


def fails(url: str, error: type[ticketing.TicketingError], **options: object) -> str:
    """Check that connecting fails promptly with both APIs, and return the error message."""
    texts = []

    async def opening() -> None:
        with pytest.raises(error) as failure:
            await ticketing.connect(url, **options)  # type: ignore[arg-type]
        texts.append(str(failure.value))

    began = time.monotonic()
    run(opening)
    with pytest.raises(error) as failure:
        ticketing.sync.connect(url, **options)  # type: ignore[arg-type]
    texts.append(str(failure.value))
    assert time.monotonic() - began < LONG, f"connecting took over {LONG} s to fail"
    assert texts[0] == texts[1], texts
    return texts[0]
