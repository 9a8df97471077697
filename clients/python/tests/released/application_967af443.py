"""Relies on copies and contexts, which 967af443 changed. Never adapt this program."""

import asyncio
import copy
import pickle
from contextvars import ContextVar

import ticketing
import ticketing.sync

KEY = "967af443/job"
PHASE = ContextVar("phase", default="start")


def use_copies() -> None:
    with ticketing.sync.connect(lazy=True) as original:
        copies = [
            copy.copy(original),
            copy.deepcopy(original),
            pickle.loads(pickle.dumps(original)),
        ]
        with original.acquire(KEY):
            for client in copies:
                with client:
                    assert client.try_acquire(KEY) is None
            assert original.inspect(KEY).holder_count == 1


async def watch_events() -> None:
    seen: dict[str, str] = {}

    def on_event(event: ticketing.Event) -> None:
        seen[event.kind] = PHASE.get()

    client = await ticketing.connect(lazy=True, on_event=on_event)
    PHASE.set("request")
    async with client:
        async with client.acquire(KEY):
            assert PHASE.get() == "request"
        await client.ping()
    assert (seen["connected"], seen["granted"]) == ("start", "start")


use_copies()
asyncio.run(watch_events())
